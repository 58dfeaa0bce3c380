package injection_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

const podManifest = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: %s\n  namespace: shop\nspec:\n  containers:\n  - name: app\n    image: app\n"

const configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s} # as it is\ndata: {text:   x}\n"

// inject returns the output, the object names in it as kubectl would parse them, and one line per outcome.
func inject(t *testing.T, files ...string) (out string, names []string, outcomes string) {
	t.Helper()
	var in []injection.File
	for i, f := range files {
		in = append(in, injection.File{Name: fmt.Sprint("f", i+1), Data: []byte(f)})
	}
	text, list, err := injection.Files(in, injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects(t, text) {
		names = append(names, o["metadata"].(map[string]any)["name"].(string))
	}
	for _, o := range list {
		outcomes += fmt.Sprintf("%s %s: %s%s\n", o.File, o.Object, o.Mode, o.Reason)
	}
	return string(text), names, outcomes
}

func TestSeveralFilesBecomeOneStream(t *testing.T) {
	a, b := fmt.Sprintf(configMap, "a"), fmt.Sprintf(configMap, "b")
	inJSON := func(name string) string {
		return fmt.Sprintf("{\n\t\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\",\n\t\"metadata\": {\"name\": %q}\n}\n", name)
	}
	for name, c := range map[string]struct {
		files []string
		out   string // empty: a + "---\n" + b
	}{
		"with line ends":             {[]string{a, b}, ""},
		"without one":                {[]string{strings.TrimSuffix(a, "\n"), b}, ""},
		"the second with a marker":   {[]string{a, "---\n" + b}, ""},
		"the first with a marker":    {[]string{a + "---\n", b}, ""},
		"the second with a mark":     {[]string{a, "\ufeff" + b}, ""},
		"one with a mark within":     {[]string{a + "\ufeff---\n" + b}, ""},
		"one with an end marker":     {[]string{a + "...\n", b}, a + "...\n---\n" + b},
		"a comment first":            {[]string{a, "# about b\n---\n" + b}, a + "# about b\n---\n" + b},
		"an empty one between":       {[]string{a, "\n", "# nothing\n", b}, a + "\n# nothing\n---\n" + b},
		"JSON and YAML":              {[]string{inJSON("a"), b}, inJSON("a") + "---\n" + b},
		"YAML and JSON":              {[]string{a, inJSON("b")}, a + "---\n" + inJSON("b")},
		"values in JSON":             {[]string{inJSON("a") + inJSON("b")}, inJSON("a") + inJSON("b")},
		"values in JSON, then YAML":  {[]string{inJSON("a") + inJSON("b"), fmt.Sprintf(configMap, "c")}, inJSON("a") + "---\n" + inJSON("b") + "---\n" + fmt.Sprintf(configMap, "c")},
		"Windows line ends are kept": {[]string{strings.ReplaceAll(a, "\n", "\r\n"), b}, strings.ReplaceAll(a, "\n", "\r\n") + "---\n" + b},
	} {
		t.Run(name, func(t *testing.T) {
			if c.out == "" {
				c.out = a + "---\n" + b
			}
			out, names, _ := inject(t, c.files...)
			if out != c.out {
				t.Errorf("got\n%s\nwant\n%s", out, c.out)
			}
			if !slices.Equal(names[:2], []string{"a", "b"}) {
				t.Errorf("kubectl reads %q", names)
			}
			if again, _, _ := inject(t, out); again != out {
				t.Errorf("a second pass makes\n%s", again)
			}
		})
	}
}

func TestManifestsAreInjectedHoweverTheyAreSaved(t *testing.T) {
	text := fmt.Sprintf(configMap, "a") + "---\n# Grüße, このさびすはとうぶのあいだていししています 🚀\n" + fmt.Sprintf(podManifest, "p")
	want, _, _ := inject(t, text)
	windows, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	if out, _, _ := inject(t, windows); out != want {
		t.Errorf("UTF-16: got\n%s\nwant\n%s", out, want)
	}
	out, names, _ := inject(t, strings.ReplaceAll(text, "\n", "\r\n"))
	if !slices.Equal(names, []string{"a", "p"}) || strings.ReplaceAll(out, "\r", "") != want {
		t.Errorf("Windows line ends: got\n%q", out)
	}
	_, _, err = injection.Files([]injection.File{{Name: "old.yaml", Data: []byte("a: b\nc: caf\xe9\n")}}, injection.Options{})
	if err == nil || !strings.HasPrefix(err.Error(), "old.yaml: line 2: byte 0xe9 is not valid UTF-8") {
		t.Errorf("a legacy code page: %v", err)
	}
}

// The conversion to JSON keeps only one object of a document, so a workload would be left without a sidecar.
func TestObjectsWithoutASeparatorAreRefused(t *testing.T) {
	pod := fmt.Sprintf(podManifest, "p")
	other := fmt.Sprintf(configMap, "a")
	for text, want := range map[string]string{
		pod + other:           `line 10: duplicate key "apiVersion": if another object starts here, separate it with ---`,
		other + "...\n" + pod: "line 1: unexpected content after the value that starts here",
	} {
		out, _, err := injection.Manifests([]byte(text), injection.Options{})
		if err == nil || out != nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q\n%s", err, want, out)
		}
	}
}

// Charts often repeat a label, and kubectl applies them.
func TestDuplicateKeysWithinOtherObjectsAreKept(t *testing.T) {
	const text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, labels: {app: a, app: a}}\n"
	out, _, err := injection.Manifests([]byte(text), injection.Options{})
	if err != nil || string(out) != text {
		t.Errorf("got %q, %v", out, err)
	}
}

func TestSkippedWorkloadsAreReportedWithAReason(t *testing.T) {
	cloneSet := "apiVersion: apps.kruise.io/v1alpha1\nkind: CloneSet\nmetadata: {name: web, namespace: shop}\nspec: {template: {spec: {containers: [{name: app}]}}}\n"
	out, _, outcomes := inject(t, cloneSet, "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: patch}\nspec: {replicas: 5}\n"+
		"---\napiVersion: v1\nkind: Service\nmetadata: {name: web}\n", fmt.Sprintf(podManifest, "p"),
		"type: ADDED\nobject: {kind: Pod, spec: {containers: [{name: app}]}}\nmetadata: {name: event}\n")
	want := "f1 CloneSet shop/web: unsupported kind apps.kruise.io/v1alpha1 CloneSet; add the fingerpost.dev/inject label to its pod template to inject its pods at admission\n" +
		"f2 Deployment patch: no pod template\n" +
		"f3 Pod shop/p: envoy\n" +
		"f4 object event: no kind specified\n"
	if outcomes != want {
		t.Errorf("got\n%s\nwant\n%s", outcomes, want)
	}
	if !strings.HasPrefix(out, cloneSet) {
		t.Errorf("changed:\n%s", out)
	}
}

// The labels of a Namespace in one file apply to the workloads in all files.
func TestNamespacesCountForAllFiles(t *testing.T) {
	files := []injection.File{
		{Name: "web.yaml", Data: fmt.Appendf(nil, podManifest, "p")},
		{Name: "ns.yaml", Data: []byte("apiVersion: v1\nkind: Namespace\nmetadata: {name: shop, labels: {istio-injection: enabled}}\n")},
	}
	out, _, err := injection.Files(files, injection.Options{})
	if err == nil || out != nil || !strings.HasPrefix(err.Error(), "web.yaml: document 1 (line 1), Pod shop/p: ") || !strings.Contains(err.Error(), "stio") {
		t.Errorf("%v\n%s", err, out)
	}
	files[0], files[1] = files[1], files[0]
	if _, _, again := injection.Files(files, injection.Options{}); again == nil || again.Error() != err.Error() {
		t.Errorf("in the other order: %v", again)
	}
}

func TestFileNameDoesNotAffectOutput(t *testing.T) {
	for name, in := range files(t, "inject/*.[yj]*") {
		one, _, err := injection.Manifests(in, injection.Options{})
		if err != nil {
			t.Fatal(err)
		}
		named, _, err := injection.Files([]injection.File{{Name: name, Data: in}}, injection.Options{})
		if err != nil || !bytes.Equal(one, named) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
