package injection_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

func TestTypingErrorsAreNamed(t *testing.T) {
	pod := func(kind, labels, annotations string) string {
		return "apiVersion: v1\nkind: " + kind + "\nmetadata: {name: p, namespace: shop, labels: {" + labels + "}, annotations: {" + annotations + "}}\n" +
			"spec: {containers: [{name: app, image: app}]}\n"
	}
	withPort := strings.NewReplacer("image: app", "image: app, ports: [{containerPort: 8080}]").Replace
	for _, c := range []struct{ in, err, warning string }{
		{in: strings.Replace(pod("Deploymnet", "", ""), "v1", "apps/v1", 1), err: `unknown kind "Deploymnet"; did you mean Deployment?`},
		{in: pod("pod", "", ""), err: `unknown kind "pod"; did you mean Pod?`},
		{in: pod("Pod", "fingerpost.dev/inject: false", ""), err: `Pod shop/p: label fingerpost.dev/inject must be a string: quote the value as "false"`},
		{in: pod("Pod", "fingerpost.dev/inject: true", ""), err: `must be a string: use one of envoy, grpc, "false"`},
		{in: pod("Pod", "fingerpost.dev/tls: on", ""), err: `must be a string: use one of permissive, strict, "disabled"`},
		{in: pod("Pod", "", `fingerpost.dev/sidecar-memory-limit: "64"`), warning: "memory limit 64 is below the 18Mi"},
		{in: pod("Pod", "", "fingerpost.dev/sidecar-memory-limit: 1Mi"), warning: "memory limit 1Mi is below the 18Mi"},
		{in: pod("Pod", "", "fingerpost.dev/sidecar-memory-limit: 64Mi")},
		{in: pod("Pod", "fingerpost.dev/inject: grpc", "fingerpost.dev/sidecar-memory-limit: 1Mi")},
		{in: pod("Pod", "", "fingerpost.dev/grpc-port: 50051"), err: `annotation fingerpost.dev/grpc-port must be a string: quote the value as "50051"`},
		{
			in:  strings.Replace(pod("Pod", "", ""), "image: app", `image: app, ports: [{containerPort: "80"}]`, 1),
			err: "spec.containers.ports.containerPort must be a number, got string: remove the quotes",
		},
		{in: strings.Replace(pod("Pod", "", ""), "image: app", "image: 1", 1), err: "spec.containers.image must be a string, got number: add quotes"},
		{in: strings.Replace(pod("Pod", "", ""), "image: app", "image: app, env: {A: b}", 1), err: "spec.containers.env must be a list, got object"},
		{in: "kind: Pod\nspec: {{ .Values.spec }}\n", err: "if {{ .Values.spec }} is part of a template, render it first"},
		{in: "kind: Pod\n{{- if .Values.a }}\nspec: {}\n", err: "if {{- if .Values.a }} is part of a template"},
		{in: pod("Pod", "", "fingerpost.dev/localty: zone"), warning: "Pod shop/p: unknown annotation fingerpost.dev/localty has no effect; did you mean fingerpost.dev/locality?"},
		{in: pod("Pod", "", `fingerpost.dev/exclude-ports: "70000"`), warning: `annotation fingerpost.dev/exclude-ports: "70000" is ignored`},
		{in: pod("Pod", "", "fingerpost.dev/locality: planet"), warning: `annotation fingerpost.dev/locality: "planet" is ignored`},
		{in: pod("Pod", "", "fingerpost.dev/services: shop.Cart")},
		{in: withPort(pod("Pod", "", `fingerpost.dev/identity-ports: "8080,"`))},
		{in: withPort(pod("Pod", "", `fingerpost.dev/identity-ports: "80"`)), warning: "port 80, which no container declares"},
		{in: pod("Pod", "", "fingerpost.dev/rate-limits: 5/s"), warning: "has no effect without mTLS"},
		{in: pod("Pod", "fingerpost.dev/tls: disabled", "fingerpost.dev/rate-limits: 5/s"), warning: "has no effect without mTLS"},
		{in: pod("Pod", "fingerpost.dev/tls: permissive", "fingerpost.dev/rate-limits: 5/s"), warning: "plaintext callers bypass"},
		{in: pod("Pod", "fingerpost.dev/tls: strict", "fingerpost.dev/rate-limits: 5/s")},
		{in: pod("Pod", "fingerpost.dev/tls: strict", "fingerpost.dev/rate-limits: 'batch 5/s'")},
		{in: pod("Pod", "fingerpost.dev/tls: strict", "fingerpost.dev/rate-limits: 'sa/batch 5/s'"), warning: "did you mean shop/batch?"},
		{in: pod("Pod", "fingerpost.dev/tls: strict", "fingerpost.dev/rate-limits: 'p 5/s'"), warning: "did you mean shop/default?"},
		{in: pod("Pod", "fingerpost.dev/tls: strict", "fingerpost.dev/rate-limits: '* /api/* 5/s'"), warning: "looks like an HTTP path"},
		{in: pod("Pod", "", "fingerpost.dev/colour: red"), warning: "unknown annotation fingerpost.dev/colour has no effect"},
		{in: pod("Pod", "", "fingerpost.dev/inject: grpc"), warning: "fingerpost.dev/inject has no effect as an annotation: set it as a label"},
		{
			in: "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d, annotations: {fingerpost.dev/locality: zone}}\n" +
				"spec: {template: {spec: {containers: [{name: app, image: app}]}}}\n",
			warning: "Deployment d: annotation fingerpost.dev/locality has no effect on the workload: move it to the pod template",
		},
		{
			in:      pod("Pod", "", "") + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop, labels: {pod-security.kubernetes.io/enforce: restricted}}\n",
			warning: "Namespace shop enforces Pod Security restricted: its pods use xDS over TLS, which requires the controller",
		},
		{in: pod("Pod", "fingerpost.dev/injcet: grpc", ""), warning: "unknown label fingerpost.dev/injcet has no effect; did you mean fingerpost.dev/inject?"},
		{
			in: "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d, annotations: {fingerpost.dev/tls: strict}}\n" +
				"spec: {template: {spec: {containers: [{name: app, image: app}]}}}\n",
			warning: "Deployment d: fingerpost.dev/tls has no effect as an annotation: set it as a label",
		},
		{
			in:      "apiVersion: v1\nkind: Service\nmetadata: {name: s, annotations: {fingerpost.dev/retry-on: reset}}\nspec: {selector: {a: b}}\n",
			warning: `Service s: annotation fingerpost.dev/retry-on: "reset" is ignored: the Service has a selector`,
		},
		{
			in:      "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop, labels: {fingerpost.io/inject: envoy}}\n",
			warning: "Namespace shop: unknown label fingerpost.io/inject has no effect; did you mean fingerpost.dev/inject?",
		},
		{
			in:      "apiVersion: gateway.networking.k8s.io/v1\nkind: GRPCRoute\nmetadata: {name: r, annotations: {fingerpost.dev/retry-on: reset}}\n",
			warning: "GRPCRoute r: annotation fingerpost.dev/retry-on has no effect on the route",
		},
		{in: pod("Pod", "", "fingerpost.dev/locality: zone, other.example/localty: x")},
	} {
		_, outcomes, err := injection.Manifests([]byte(c.in), injection.Options{})
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%v, want %s", err, c.err)
			}
			continue
		}
		if err != nil || !strings.Contains(outcomes[0].Warnings, c.warning) || c.warning == "" && outcomes[0].Warnings != "" {
			t.Errorf("%+v, %v, want %s", outcomes, err, c.warning)
		}
	}
}

func TestOptOutOfAnInjectedManifestIsNamed(t *testing.T) {
	const label = injection.Label + ": "
	for _, mode := range []string{injection.Envoy, injection.GRPC} {
		original := "apiVersion: v1\nkind: Pod\nmetadata:\n  name: p\n  labels:\n    " + label + mode + "\n" +
			"spec: {containers: [{name: app, image: app}]}\n"
		injected, _, err := injection.Manifests([]byte(original), injection.Options{})
		if err != nil {
			t.Fatal(err)
		}
		optOut := strings.NewReplacer(label+mode, label+`"false"`).Replace
		for in, want := range map[string]bool{optOut(string(injected)): true, optOut(original): false, string(injected): false} {
			_, outcomes, err := injection.Manifests([]byte(in), injection.Options{})
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Contains(outcomes[0].Warnings, "run fingerpost uninject"); got != want {
				t.Errorf("got warnings %q for:\n%s", outcomes[0].Warnings, in)
			}
		}
	}
}

func TestIncompleteWorkloadsAreRejectedButPatchesAreNot(t *testing.T) {
	const deployment, spec = "apiVersion: apps/v1\nkind: Deployment\n", "spec: {template: {spec: {containers: [{name: a}]}}}"
	for _, c := range []struct{ in, want string }{
		{"kind: Deployment\n" + spec, "apiVersion is not set: must be apps/v1"},
		{"kind: Pod\nspec: {containers: [{name: a}]}", "apiVersion is not set: must be v1"},
		{"kind: Namespace", "apiVersion is not set: must be v1"},
		{"apiVersion: v1\nkind: Job\n" + spec, `invalid apiVersion "v1": must be batch/v1`},
		{"apiVersion: apps/v1\n" + spec, "kind is not set"},
		{"apiVersion: v1\nkind: Pod", "no containers: set spec.containers"},
		{deployment + "spec: {selector: {}, template: {}}", "no containers: set spec.template.spec.containers"},
		{deployment + "spec: {template: {spec: {container: [{name: a}]}}}", "unknown field spec.template.spec.container;"},
		{deployment + "spec: {containers: [{name: a}]}", "did you mean spec.template.spec.containers?"},

		{deployment + "spec: {template: {spec: {nodeSelector: {a: b}}}}", ""},
		{"apiVersion: argoproj.io/v1alpha1\nkind: Rollout\nspec: {selector: {}, workloadRef: {name: a}}", ""},
		{"apiVersion: batch.volcano.sh/v1alpha1\nkind: Job\n" + spec, ""},
	} {
		_, _, err := injection.Manifests([]byte(c.in), injection.Options{})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %q", c.in, err, c.want)
		}
	}
}

func TestOptionsWithoutEffectCauseWarnings(t *testing.T) {
	pod := func(metadata, spec string) []byte {
		return []byte("apiVersion: v1\nkind: Pod\nmetadata: {" + metadata + "}\nspec: {containers: [{name: a}], " + spec + "}")
	}
	injected := func(o injection.Options) []byte {
		out, _, err := injection.Manifests(pod("", ""), o)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	o := injection.Options{Image: "mine", Resources: injection.Resources{CPULimit: "2"}}
	const limit = "--sidecar-cpu-limit has no effect: "
	for i, c := range []struct {
		in   []byte
		want string
	}{
		{pod("", ""), ""},
		{injected(o), ""},
		{pod("labels: {fingerpost.dev/inject: 'false'}", ""), ""},
		{injected(injection.Options{}), limit + "the pod already has a sidecar"},
		{pod("labels: {fingerpost.dev/inject: grpc}", ""), limit + "mode grpc"},
		{pod("", "resources: {limits: {cpu: 4}}"), limit + "the pod has pod-level resources"},
		{pod("annotations: {fingerpost.dev/sidecar-image: other}", ""), "--envoy-image has no effect: an annotation"},
	} {
		_, got, err := injection.Manifests(c.in, o)
		if err != nil || !strings.Contains(got[0].Warnings, c.want) || (got[0].Warnings == "") != (c.want == "") {
			t.Errorf("case %d: got %+v, %v; want %q", i, got, err, c.want)
		}
	}
}
