//go:build integration

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestEveryResultIsInExactlyOneGroup(t *testing.T) {
	groupsOf := map[string][]string{} // by result
	for _, g := range groups {
		var r runner
		if err := r.selectGroup(g.name, ""); err != nil {
			t.Fatal(err)
		}
		for _, name := range allResultNames() {
			if r.wants(name) {
				groupsOf[name] = append(groupsOf[name], g.name)
			}
		}
	}
	for _, name := range allResultNames() {
		if len(groupsOf[name]) != 1 {
			t.Errorf("%s is in the groups %q, want exactly one; edit groups.go", name, groupsOf[name])
		}
	}
}

func TestEveryPrefixOfAGroupMatchesAResult(t *testing.T) {
	names := allResultNames()
	for _, g := range groups {
		for _, prefix := range g.prefixes {
			if len(withPrefix(names, prefix)) == 0 {
				t.Errorf("group %s: no result name has the prefix %q", g.name, prefix)
			}
		}
	}
}

func TestEveryGroupIsDocumented(t *testing.T) {
	const file = "results/templates/page.tmpl"
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range groups {
		if !strings.Contains(string(page), "`"+g.name+"`") {
			t.Errorf("%s does not list the group %s", file, g.name)
		}
	}
}

func TestGroupAndOnlyFlags(t *testing.T) {
	for _, c := range []struct {
		group, only string
		want        []string
		wantErr     string
	}{
		{},
		{only: "cost/,idle/", want: []string{"cost/", "idle/"}},
		{group: "scale", want: []string{"scale/", "sizing/"}},
		{group: "scale", only: "cost/", wantErr: "-group cannot be combined with -only"},
		{group: "scale/", wantErr: `invalid -group "scale/": must be one of agent, sidecar, scale, `},
	} {
		var r runner
		err := r.selectGroup(c.group, c.only)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("-group %q -only %q: got the error %v, want %q", c.group, c.only, err, c.wantErr)
		}
		if !slices.Equal(r.only, c.want) {
			t.Errorf("-group %q -only %q: selected %q, want %q", c.group, c.only, r.only, c.want)
		}
	}
}

func allResultNames() (names []string) {
	for _, b := range benchmarks {
		names = append(names, b.names...)
	}
	return names
}
