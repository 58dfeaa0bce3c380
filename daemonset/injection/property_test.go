package injection_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

// generator writes random, valid manifests. It writes the YAML itself, because the encoder is under test.
type generator struct{ *rand.Rand }

func (g generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// maybe returns text for about half of the calls.
func (g generator) maybe(text string) string { return g.pick("", text) }

func indent(text string, spaces int) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		out.WriteString(strings.Repeat(" ", spaces) + line)
	}
	return out.String()
}

// scalar returns a string in any style, to follow a key or a dash in the first column.
func (g generator) scalar() string {
	var lines []string
	for range 1 + g.IntN(4) {
		lines = append(lines, g.pick("", "", "  ", "\t")+g.pick(`echo one \`, "two", "", "# three", "a: b ", "- it's", `"é😀"`, "---", strings.Repeat("long ", 30)))
	}
	text := strings.Join(lines, "\n") + "\n"
	switch g.IntN(6) {
	case 0:
		return g.pick("plain", "two\n  lines", "an\n\n  empty line", `"yes"`, "'0755'", "!!str 1e3", `""`, "a:b", "http://a/?b", "=") + g.maybe(" # comment") + "\n"
	case 1:
		return strconv.Quote(text) + "\n"
	case 2:
		return "'" + indent(strings.ReplaceAll(text, "'", "''"), 2) + "  '\n"
	}
	return g.pick("|", ">") + "2" + g.pick("", "-", "+") + g.maybe(" # comment") + "\n" + indent(text, 2)
}

// container returns a list item. If sized is set, the container requests 100m and 128Mi.
func (g generator) container(name string, sized bool, more string) string {
	text := "image: app\n" + more +
		g.maybe("args:\n- "+g.scalar()+"- "+g.scalar()) +
		g.maybe("command: [sh, '-c', \"a\\nb\"]\n") +
		g.maybe("# variables\nenv:\n- name: "+g.pick("SCRIPT", "FINGERPOST_POD_NAME", "FINGERPOST_NODE_IP", "GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS")+
			"\n"+indent("value: "+g.scalar(), 2))
	if sized {
		text += "resources: {" + g.pick("requests", "limits") + ": {cpu: " + g.pick("100m", "0.1") + ", memory: 128Mi}}\n"
	}
	return "- name: " + name + "\n" + indent(text, 2)
}

// pod returns the metadata fields and the spec of a pod.
func (g generator) pod(restartPolicy string) (metadata, spec string) {
	sized, running := g.IntN(2) == 0, 1+g.IntN(2)
	list := "containers:\n"
	for i := range running {
		list += g.container(fmt.Sprint("app-", i), sized, "")
	}
	if g.IntN(2) == 0 {
		running++
		list += "initContainers:\n" + g.container("log", sized, "restartPolicy: Always\n") + g.maybe(g.container("migrate", sized, ""))
	}
	// The pod-level resources are used up exactly, or have room for one more container.
	room := running + g.IntN(2)
	amounts := g.pick(fmt.Sprintf("{cpu: %dm, memory: %dMi}", 100*room, 128*room), fmt.Sprintf("{memory: %dMi}", 128*room))
	spec = "serviceAccountName: default\nrestartPolicy: " + restartPolicy + "\n" +
		g.maybe("resources: "+g.pick("{requests: "+amounts+"}", "{limits: "+amounts+"}", "{requests: &all "+amounts+", limits: *all}")+"\n") +
		g.maybe("volumes: [{name: cache, emptyDir: {}}]\n") + list

	annotations := g.maybe("note: "+g.scalar()) +
		g.maybe("cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: cache\n") +
		g.pick("", "", "fingerpost.dev/sidecar-cpu-request: "+g.pick("'0'", "100m", "'1'")+"\n") +
		g.pick("", "", "fingerpost.dev/sidecar-memory-request: '0'\n") +
		g.pick("", "", "fingerpost.dev/sidecar-memory-limit: "+g.pick("50Mi", "128Mi", "1Gi")+"\n")
	metadata = "labels: {app: web}\n"
	if annotations != "" {
		metadata += "annotations:\n" + indent(annotations, 2)
	}
	return metadata, "spec:\n" + indent(spec, 2)
}

func (g generator) manifest() string {
	kind := g.pick("Pod", "PodTemplate", "ReplicationController", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "CronJob", "Rollout")
	restartPolicy := "Always"
	if strings.HasSuffix(kind, "Job") {
		restartPolicy = "Never"
	}
	metadata, spec := g.pod(restartPolicy)
	header := func(apiVersion string) string {
		return "apiVersion: " + apiVersion + "\nkind: " + kind + "\nmetadata:\n  name: web\n"
	}
	template := "template:\n" + indent("metadata:\n"+indent(metadata, 2)+spec, 2)
	selected := "spec:\n" + indent("selector: {matchLabels: {app: web}}\n"+template, 2)
	switch kind {
	case "Pod":
		return header("v1") + indent(metadata, 2) + spec
	case "PodTemplate":
		return header("v1") + template
	case "ReplicationController":
		return header("v1") + "spec:\n" + indent(template, 2)
	case "Job":
		return header("batch/v1") + "spec:\n" + indent(template, 2)
	case "CronJob":
		return header("batch/v1") + "spec:\n  schedule: '@daily'\n  jobTemplate:\n    spec:\n" + indent(template, 6)
	case "Rollout":
		return header("argoproj.io/v1alpha1") + selected
	}
	return header("apps/v1") + selected
}

// generated returns the manifest and the options for a seed.
func generated(t *testing.T, seed uint64) ([]byte, injection.Options) {
	t.Helper()
	g := generator{testseed.Rand(seed, 0)}
	in := []byte(g.manifest())
	if g.IntN(8) == 0 {
		var err error
		if in, err = yaml.YAMLToJSON(in); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	return in, injection.Options{
		Mode:       g.pick(injection.Envoy, injection.Envoy, injection.GRPC),
		Connection: g.pick(injection.Socket, injection.TLS),
		Resources:  injection.Resources{CPULimit: g.maybe("500m"), MemoryRequest: g.maybe("100Mi")},
	}
}

// lacksRoom matches the only error that a generated manifest can cause.
func lacksRoom(err error) bool {
	return err != nil && strings.Contains(err.Error(), "leave no room for the sidecar")
}

func TestUninjectRestoresGeneratedManifests(t *testing.T) {
	const seeds = 500
	refused := 0
	for seed := range uint64(seeds) {
		in, o := generated(t, seed)
		injected, outcomes, err := injection.Manifests(in, o)
		if lacksRoom(err) {
			refused++
			continue
		}
		if err != nil || len(outcomes) != 1 || outcomes[0].Mode != o.Mode {
			t.Fatalf("seed %d: %v, %+v\n%s", seed, err, outcomes, in)
		}
		out, _ := uninject(t, injected)
		if want, got := objects(t, in), objects(t, out); !reflect.DeepEqual(got, want) {
			a, _ := json.Marshal(got)
			b, _ := json.Marshal(want)
			t.Fatalf("seed %d: got\n%s\nwant\n%s\nfrom\n%s", seed, a, b, in)
		}
	}
	if refused == 0 || refused > seeds/5 {
		t.Errorf("%d of %d manifests were refused", refused, seeds)
	}
}

func TestFoldedScriptKeepsItsLines(t *testing.T) {
	in := []byte(`apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
    - name: app
      args:
        - >
          echo one \
            two \
            three
`)
	out, _, err := injection.Manifests(in, injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if got := injectedPod(t, out).Spec.Containers[0].Args[0]; got != "echo one \\\n  two \\\n  three\n" || !strings.Contains(string(out), "- |\n") {
		t.Errorf("the script is %q:\n%s", got, out)
	}
}
