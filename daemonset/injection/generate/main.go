// Command generate renders the kustomize manifests from the chart. Before it, go generate has a test of package
// injection write the chart's admission objects and the injection patches.
//
// The kustomization.yaml files are not generated. A component consists of the patch between two renderings of the
// DaemonSet, plus the objects that only the second rendering contains.
package main

//go:generate go test .. -run ^TestGeneratedFiles -update
//go:generate go run .

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const chart = "../../chart"

// base is the Helm values for the kustomize base: an agent without the components that need extra privileges.
const base = "createNamespace=true,image.repository=fingerpost,image.tag=" + anyTag + "," +
	"agent.maxUnavailable=1,agent.resourceQuota=false,logs.format=text,injection.method=none," +
	"agent.resources.requests.cpu=50m,agent.resources.requests.memory=64Mi,agent.resources.limits.memory=512Mi," +
	"identity.enabled=false,observe.enabled=false,redirect.enabled=false"

const (
	identity = ",identity.enabled=true"
	observe  = identity + ",observe.enabled=true"
	redirect = observe + ",redirect.enabled=true"

	controller = ",controller.enabled=true"
)

// kustomizations lists each directory with its Helm values. If from is set, the directory gets only the difference
// between the two renderings.
var kustomizations = []struct{ dir, from, values string }{
	{"../../base", "", base},
	{"../../components/identity", base, base + identity},
	{"../../components/observe", base, base + observe},
	{"../../components/redirect", base, base + redirect},
	{"../../components/controller", base, base + controller},
	{"../../components/injection-webhook", base + controller, base + controller + ",injection.method=webhook"},
	{"../../components/startup-taint", base, base + ",startupTaint.enabled=true"},
	{"../../overlays/kind", base + redirect, "platform=kind,createNamespace=true,injection.method=none,image.tag=" + anyTag},
	{"../../overlays/production", base + redirect,
		"createNamespace=true,injection.method=none,podMonitor.enabled=true,image.repository=fingerpost,image.tag=" + anyTag},
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "generate:", err)
		os.Exit(1)
	}
}

func run() error {
	for _, k := range kustomizations {
		objects, err := render(k.values)
		if err != nil {
			return fmt.Errorf("%s: %w", k.dir, err)
		}
		if k.from != "" {
			from, err := render(k.from)
			if err != nil {
				return fmt.Errorf("%s: %w", k.dir, err)
			}
			if objects, err = difference(from, objects); err != nil {
				return fmt.Errorf("%s: %w", k.dir, err)
			}
		}
		if err := write(k.dir, objects); err != nil {
			return err
		}
	}
	return nil
}

const header = "# Generated from daemonset/chart by go generate.\n"

// write replaces the generated files in a directory, with one file per template.
func write(dir string, objects []object) error {
	old, err := filepath.Glob(filepath.Join(dir, "*.yaml"))
	if err != nil {
		return err
	}
	for _, path := range old {
		if filepath.Base(path) == "kustomization.yaml" {
			continue
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	files := map[string]*strings.Builder{}
	for _, o := range objects {
		if f := files[o.file]; f != nil {
			f.WriteString("---\n" + o.text)
			continue
		}
		files[o.file] = &strings.Builder{}
		files[o.file].WriteString(header + o.text)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text.String()), 0o644); err != nil {
			return err
		}
	}
	return nil
}
