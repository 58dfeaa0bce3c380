//go:build integration

package injection_test

import (
	"strings"
	"testing"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestAdmissionWarnsAboutUnknownAndMisplacedKeys(t *testing.T) {
	s := harness.SharedAPIServer(t)
	crd := harness.GatewayCRDs(t)[1] // GRPCRoute
	s.InstallCRDs(t, crd)
	t.Cleanup(func() { s.RemoveCRDs(t, crd) })
	text, err := injection.Policies(injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	ns := createFrom(t, s, text, func(string) bool { return true })
	w := &workloads{t: t, warnings: &warnings{}}
	config := rest.CopyConfig(s.Config)
	config.WarningHandler = w.warnings
	w.all = dynamic.NewForConfigOrDie(config)
	deployment := func(own, template string) string {
		return "{apiVersion: apps/v1, kind: Deployment, metadata: {name: d, " + own + "}, spec: {selector: {matchLabels: {a: b}}, " +
			"template: {metadata: {labels: {a: b}, " + template + "}, spec: {containers: [{name: app, image: app}]}}}}"
	}
	service := func(annotation, selector string) string {
		return "{apiVersion: v1, kind: Service, metadata: {name: s, annotations: {" + annotation + "}}, " +
			"spec: {clusterIP: None, selector: {" + selector + "}}}"
	}
	const retry = "fingerpost.dev/retry-on: reset"
	for _, c := range []struct{ object, want string }{
		{deployment("", "annotations: {fingerpost.dev/max-request: '1'}"), "annotation fingerpost.dev/max-request has no effect on the pod template"},
		{deployment("labels: {fingerpost.io/inject: envoy}", ""), "label fingerpost.io/inject has no effect on this object"},
		{deployment("annotations: {fingerpost.dev/tls: strict}", ""), "annotation fingerpost.dev/tls has no effect on this object"},
		{deployment("annotations: {"+retry+"}", "annotations: {"+retry+"}"), ""},
		{deployment("labels: {fingerpost.dev/inject: grpc}", ""), ""},
		{
			"{apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: {name: r, annotations: {" + retry + "}}, spec: {}}",
			"annotation fingerpost.dev/retry-on has no effect on this object",
		},
		{service(retry, "a: b"), "annotation fingerpost.dev/retry-on has no effect on this object"},
		{strings.Replace(service("fingerpost.dev/tls: strict", "a: b"), "annotations", "labels", 1), "label fingerpost.dev/tls has no effect"},
		{strings.Replace(service("fingerpost.dev/tls: strict", "fingerpost.dev/tls: strict"), "annotations", "labels", 1), ""},
		{service(retry+", fingerpost.dev/services: a.B", ""), ""},
		{service("fingerpost.dev/wait-for-ready: 1s", "a: b"), ""},
		{service("fingerpost.dev/balance-headless: 'true'", "a: b"), ""},
	} {
		object := objects(t, []byte("---\n"+c.object))[0]
		w.expectWarning(c.want, func() error { return dryRunObject(t, w.all, ns, object) })
	}
	w.expectWarning("label fingerpost.dev/injection has no effect", func() error {
		return w.labelNamespace(ns, map[string]string{"fingerpost.dev/injection": "enabled"})
	})
}
