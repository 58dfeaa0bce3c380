// Package source_test enforces rules for the source code: the direction of imports, quoting in suggested commands, and
// the absence of deprecated and unreachable code.
package source_test

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/fingerpost/fingerpost/"

// mayImport lists, for each top-level directory of the product, the other ones that its packages may import.
var mayImport = map[string][]string{
	"nodecache": {"internal"},
	"internal":  {"nodecache"},
	"bpf":       {"internal", "nodecache"},
	"xds":       {"internal", "nodecache"},
	"daemonset": {"internal", "nodecache", "bpf", "xds"},
	"agent":     {"internal", "nodecache", "bpf", "xds"},
	"demo":      {"internal", "nodecache", "xds", "agent"},
	"cmd":       {"internal", "nodecache", "bpf", "xds", "daemonset", "agent", "demo"},
}

// notProduct are the packages in those directories that only tests and generators use.
var notProduct = []string{
	"internal/testing", "internal/controller/controllertest", "cmd/fingerpost/internal/agentclient/agenttest",
	"daemonset/e2e", "daemonset/injection/generate",
}

func isTestSupport(pkg string) bool {
	return slices.ContainsFunc(notProduct, func(dir string) bool { return strings.HasPrefix(pkg+"/", dir+"/") })
}

func TestImportsPointDownward(t *testing.T) {
	root, checked := os.DirFS("../.."), 0
	for top, allowed := range mayImport {
		err := fs.WalkDir(root, top, func(file string, _ fs.DirEntry, err error) error {
			if slices.Contains(notProduct, file) || path.Base(file) == "testdata" {
				return fs.SkipDir
			}
			if err != nil || path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
				return err
			}
			parsed, err := parser.ParseFile(token.NewFileSet(), path.Join("../..", file), nil, parser.ImportsOnly)
			if err != nil {
				return err
			}
			for _, spec := range parsed.Imports {
				quoted, _ := strconv.Unquote(spec.Path.Value)
				imported, isOwn := strings.CutPrefix(quoted, module)
				if !isOwn {
					continue
				}
				checked++
				to, _, _ := strings.Cut(imported, "/")
				if to != top && !slices.Contains(allowed, to) || isTestSupport(imported) {
					t.Errorf("%s imports %s, but %s/ may import only %v", file, imported, top, allowed)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if checked == 0 {
		t.Errorf("found no import of %s", module)
	}
}
