//go:build integration

package compat_test

import (
	"cmp"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"

	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/tools"
)

// outputTypes maps the output of a command or of the admin API to its Go type. Update a type here when it moves.
var outputTypes = map[string]string{
	"/calls":         "internal/callstats.Report",
	"/calls/history": "internal/callstats.History",
	"/calls/inbound": "internal/authz.Report",
	"/calls/pools":   "internal/callstats.Pool",
	"/calls/recent":  "internal/callstats.Call",
	"/calls/unused":  "internal/callstats.Unused",
	"/decisions":     "agent/journal.Decision",
	"/explain/call":  "agent.CallExplanation",
	"/explain/pod":   "agent.Explanation",
	"/nodes":         "internal/cluster/nodestatus.View",
	"/owners":        "agent.OwnerView",
	"/paths":         "agent.PathView",
	"/peers":         "agent.PeerView",
	"/proxies":       "agent.ProxyView",
	"/ready":         "agent.Readiness",
	"/recollect":     "agent.Recollected",
	"/services":      "agent.ServiceRow",
	"/status":        "agent.Status",
	"/tls":           "internal/mtls.PodStatus",
	"/wait":          "agent.Waited",
	"authz propose":  "internal/authz.Policy",
	"calls":          "cmd/fingerpost/internal/traffic.callRow",
	"check":          "daemonset/preflight.Report",
	"connections":    "internal/callstats.ConnectionSum",
	"explain call":   "agent/internal/explain.Call",
	"explain pod":    "agent/internal/explain.Explanation",
	"test":           "cmd/fingerpost/internal/connectivity.Row",
	"top":            "cmd/fingerpost/internal/traffic.topRow",
	"uninstall node": "cmd/fingerpost/internal/uninstall.NodeReport",
}

// This covers the keys that a single agent never prints: optional ones, and those that need a cluster or a failure.
func TestOutputTypesHaveTheDocumentedJSONKeys(t *testing.T) {
	want := released(t, "json-fields.txt", func() []string {
		source := releasetest.Source(t, tools.LatestRelease, "")
		lines, _ := listFields(t, source) // the release lacks later types
		isDocumented := documentedNames(t, source)
		return slices.DeleteFunc(lines, func(line string) bool {
			key := line[strings.LastIndexByte(line, '.')+1:]
			return !isDocumented[key]
		})
	})
	got, unknown := listFields(t, root)
	checkNone(t, unknown, "outputTypes names types that do not exist")
	checkNone(t, without(want, got), "documented JSON keys are missing")
}

var (
	// quotedName matches code in Markdown, or a key in a JSON example.
	quotedName = regexp.MustCompile("`[^`\n]+`|\"\\w+\":")
	word       = regexp.MustCompile(`\w+`)
)

// documentedNames returns the words that the manual of the module in dir shows as code. The manual includes the help.
func documentedNames(t *testing.T, dir string) map[string]bool {
	names := map[string]bool{}
	docs := os.DirFS(filepath.Join(dir, "docs"))
	must(t, fs.WalkDir(docs, ".", func(file string, _ fs.DirEntry, err error) error {
		if file == "internals" {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(file) != ".md" {
			return err
		}
		page, err := fs.ReadFile(docs, file)
		for _, code := range quotedName.FindAllString(string(page), -1) {
			for _, name := range word.FindAllString(code, -1) {
				names[name] = true
			}
		}
		return err
	}))
	return names
}

// listFields returns a line such as "/status: $.source.kind" for each key of the outputTypes, and the types that the
// module in dir lacks.
func listFields(t *testing.T, dir string) (lines, unknown []string) {
	var patterns []string
	for _, name := range outputTypes {
		pkg, _, _ := strings.Cut(name, ".")
		patterns = append(patterns, "./"+pkg)
	}
	declared := map[string]types.Type{}
	// Only the source has the unexported types.
	for _, p := range loadPackages(t, dir, packages.NeedTypes|packages.NeedSyntax, patterns...) {
		for _, name := range p.Types.Scope().Names() {
			object := p.Types.Scope().Lookup(name)
			declared[nameOf(object)] = object.Type()
		}
	}
	for label, name := range outputTypes {
		if declared[name] == nil {
			unknown = append(unknown, name)
			continue
		}
		lines = append(lines, fieldPaths(label+": $", declared[name], nil)...)
	}
	return lines, unknown
}

// fieldPaths returns the paths of the keys that encoding/json writes for this module's structs in t.
func fieldPaths(path string, t types.Type, parents []*types.Struct) (paths []string) {
	switch t := t.Underlying().(type) {
	case *types.Pointer:
		return fieldPaths(path, t.Elem(), parents)
	case *types.Slice:
		return fieldPaths(path+"[]", t.Elem(), parents)
	case *types.Map:
		return fieldPaths(path+".*", t.Elem(), parents)
	case *types.Struct:
		if slices.Contains(parents, t) {
			return nil
		}
		parents = append(parents, t)
		for i := range t.NumFields() {
			field := t.Field(i)
			switch key, _, _ := strings.Cut(reflect.StructTag(t.Tag(i)).Get("json"), ","); {
			case key == "-" || !isOwn(field):
			case key == "" && field.Embedded():
				paths = append(paths, fieldPaths(path, field.Type(), parents)...)
			case field.Exported():
				child := path + "." + cmp.Or(key, field.Name())
				paths = append(append(paths, child), fieldPaths(child, field.Type(), parents)...)
			}
		}
	}
	return paths
}

// loadPackages returns the packages that match the patterns in dir.
func loadPackages(t *testing.T, dir string, mode packages.LoadMode, patterns ...string) []*packages.Package {
	if testing.Short() {
		t.Skip("-short: skipping a test that compiles the module")
	}
	loaded, err := packages.Load(&packages.Config{Context: t.Context(), Dir: dir, Mode: mode | packages.NeedName}, patterns...)
	must(t, err)
	return loaded
}

func isOwn(object types.Object) bool {
	return object.Pkg() != nil && strings.HasPrefix(object.Pkg().Path(), module+"/")
}

func nameOf(object types.Object) string {
	if object.Pkg() == nil {
		return object.Name()
	}
	return strings.TrimPrefix(object.Pkg().Path(), module+"/") + "." + object.Name()
}
