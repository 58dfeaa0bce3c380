//go:build integration

package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// Releases include the plugin for macOS and Windows. Cross-compiling takes minutes, so this test only type-checks this
// module's packages, against the declarations of their dependencies.
func TestPluginCompilesForOtherSystems(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	parse := func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
		file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
		if err == nil && !strings.HasPrefix(name, root+"/") {
			for _, d := range file.Decls {
				if f, ok := d.(*ast.FuncDecl); ok {
					f.Body = nil
				}
			}
		}
		return file, err
	}
	for _, system := range []string{"darwin", "windows"} {
		loaded, err := packages.Load(&packages.Config{
			Mode:      packages.NeedName | packages.NeedModule | packages.NeedImports | packages.NeedDeps | packages.NeedTypes,
			Env:       append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"),
			ParseFile: parse,
		}, ".")
		if err != nil {
			t.Fatal(err)
		}
		checked := 0
		for p := range packages.Postorder(loaded) {
			isOwn := p.Module != nil && p.Module.Main
			if isOwn {
				checked++
			}
			for _, e := range p.Errors {
				// Without function bodies, dependencies have type errors, such as unused imports.
				if isOwn || e.Kind != packages.TypeError {
					t.Errorf("GOOS=%s: %v", system, e)
				}
			}
		}
		if checked < 20 {
			t.Errorf("GOOS=%s: only %d packages were checked", system, checked)
		}
	}
}
