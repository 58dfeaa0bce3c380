//go:build integration

package compat_test

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
)

var update = flag.Bool("update", false, "rewrite "+nextAPI)

const (
	nextAPI       = "testdata/api-next.txt"
	apiExceptions = "testdata/api-exceptions.txt"
)

func TestGoAPIIsTheReleasedOnePlusListedAdditions(t *testing.T) {
	current := listAPI(t, root)
	promised := current.respell(released(t, "api.txt", func(commit string, earlier []string) []string {
		release := listAPI(t, releasetest.Source(t, commit, ""))
		return without(release.lines, release.respell(earlier))
	}))
	missing, exceptions := without(promised, current.lines), readLines(t, apiExceptions)
	checkNone(t, without(missing, exceptions), "released Go API was removed or changed; keep it in deprecated.go")
	checkNone(t, without(exceptions, missing), "unused lines in "+apiExceptions)

	added := without(current.lines, promised)
	if *update {
		writeLines(t, nextAPI, added)
	}
	const fix = "run go test -tags integration ./test/compat -run GoAPI -update"
	listed := readLines(t, nextAPI)
	checkNone(t, without(added, listed), "the public Go API has grown; use an internal package, or "+fix)
	checkNone(t, without(listed, added), nextAPI+" is stale; "+fix)
}

func TestListingLosesALineOnlyForIncompatibleChanges(t *testing.T) {
	list := func(source string) *apiListing {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "p.go", "package p; "+source, 0)
		must(t, err)
		p, err := new(types.Config).Check(module+"/p", files, []*ast.File{file}, nil)
		must(t, err)
		return newAPIListing(p)
	}
	for _, c := range []struct {
		before, after string
		compatible    bool
	}{
		{"func F(a int) {}", "func F(b int) {}", true},
		{"type T struct{ A int }", "type T struct{ A, B int }", true},
		{"type T struct{ A int }; func F(...T) {}", "type U struct{ A int }; type T = U; func F(...U) {}", true},
		{"type T struct{ A int }", "type u struct{ A int }; type T = u", true},
		{"func F() {}", "", false},
		{"func F(...int) {}", "func F([]int) {}", false},
		{"func F[T any]() {}", "func F[T comparable]() {}", false},
		{"const C = 1", "const C = 2", false},
		{"var V chan int", "var V <-chan int", false},
		{"type T int", "type T string", false},
		{"type U int; type T = U", "type U int", false},
		{"type U int; type T = U", "type U int; type T U", false},
		{"type T struct{ A int }", "type U struct{ B int }; type T = U", false},
		{"type T struct{ A int }", "type T struct{ A int; b []int }", false},
		{"type u struct{ A int }; type T struct{ *u }", "type u struct{}; type T struct{ *u }", false},
		{"type u struct{ A int }; var V u", "type u struct{}; var V u", false},
		{"type T int; func (T) M() {}", "type T int; func (*T) M() {}", false},
		{"type I interface{ M() }", "type I interface{ M(); N() }", false},
	} {
		after := list(c.after)
		if lost := without(after.respell(list(c.before).lines), after.lines); (len(lost) == 0) != c.compatible {
			t.Errorf("from %q to %q: lost %q, want compatible=%v", c.before, c.after, lost, c.compatible)
		}
	}
}

func TestInternalTypeCanMoveBehindItsAlias(t *testing.T) {
	current := apiListing{definitions: map[string]string{"p.T": "internal/b.U"}}
	got := current.respell([]string{"internal/a.T.A field int", "p.F func(*internal/a.T)", "p.T type internal/a.T"})
	want := []string{"internal/b.U.A field int", "p.F func(*internal/b.U)", "p.T type internal/b.U"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
