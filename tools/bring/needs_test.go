package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

// stubs makes a directory the whole PATH, with programs that print a line each.
func stubs(t *testing.T, outputs map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, line := range outputs {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho '"+line+"'\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir)
}

func names(missing []unmetNeed) (names []string) {
	for _, l := range missing {
		names = append(names, l.name)
	}
	return names
}

func TestOneMessageNamesAllThatIsMissing(t *testing.T) {
	stubs(t, nil)
	lacks := missing(t.Context(), []string{test, testAll, lint}, tools.All())
	text := explain(lacks).Error()
	for _, want := range []string{"make", "git", "libc", "Python 3", "Node.js", "npm", "JDK", "Maven", "Chromium", "cargo", "rustup", "libseccomp"} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is not named", want)
		}
	}
	_, command, _ := strings.Cut(text, "apt-get install ")
	for _, want := range packages(lacks) {
		if !slices.Contains(strings.Fields(command), want) {
			t.Errorf("the command does not install %s", want)
		}
	}
	if n := strings.Count(text, "apt-get install"); n != 1 {
		t.Errorf("%d install commands, want 1", n)
	}
	if t.Failed() {
		t.Log(text)
	}
}

func TestVersionsOutsideTheRangeAreMissing(t *testing.T) {
	all := map[string]string{"make": "", "git": "", "ip": "", "ss": "", "npm": "", "sh": "", "chromium": "",
		"apt-get": "", "apt-cache": "", "dpkg-deb": ""}
	for _, row := range []struct {
		program, output string
		lacks           string // empty: nothing
	}{
		{"cargo", "cargo 1.100.1 (3acc79c0c 2026-11-05)", ""},
		{"cargo", "cargo 1.99.0", "cargo 1.100 or newer"},
		{"node", "v26.15.1", ""},
		{"node", "v18.20.4", "Node.js 26 or newer"},
		{"java", "jdk.compiler@26", ""},
		{"java", "jdk.compiler@17.0.15", "JDK 25 or newer"},
		{"mvn", "Apache Maven 3.8.7", "Maven 3.10 or newer"},
		{"python3", "3.16.0 (main)", "Python no newer than 3.15 (for the pinned wheels of grpcio)"},
		{"python3", "3.9.2 (default)", "Python 3.15 or newer with pip"},
	} {
		outputs := map[string]string{"cargo": "1.100", "node": "v26", "java": "jdk.compiler@25.0.3", "python3": "3.15.1",
			"python3.11": "", "mvn": "Apache Maven 3.10.3"}
		for name, line := range all {
			outputs[name] = line
		}
		outputs[row.program] = row.output
		stubs(t, outputs)
		var absent []tools.Tool
		for _, tool := range tools.All() {
			if tool.Group == tools.Test || tool.Group == tools.TestAll {
				absent = append(absent, tool)
			}
		}
		if got := strings.Join(names(missing(t.Context(), []string{test, testAll}, absent)), ", "); got != row.lacks {
			t.Errorf("%s says %q: missing is %q, want %q", row.program, row.output, got, row.lacks)
		}
	}
}

func TestFirstTierNeedsOnlyMakeAndPython(t *testing.T) {
	stubs(t, map[string]string{"make": "", "python3": "3.16.0"})
	absent, err := findTools([]string{test})
	if err != nil {
		t.Fatal(err)
	}
	if got := missing(t.Context(), []string{test}, absent); len(got) > 0 {
		t.Errorf("make test also needs %q", names(got))
	}
}

// What only fetches or compiles a tool is not needed once the tool is there.
func TestToolsThatAreThereNeedNoCompiler(t *testing.T) {
	stubs(t, nil)
	got := names(missing(t.Context(), []string{test, testAll}, nil))
	for _, name := range []string{"npm", "Maven", "cargo 1.88 or newer"} {
		if slices.Contains(got, name) {
			t.Errorf("%s is said to be missing", name)
		}
	}
	if got := missing(t.Context(), []string{"envoy"}, nil); len(got) > 0 {
		t.Errorf("%q are said to be missing for an Envoy that is there", names(got))
	}
}

// Each fetched tool and each purpose has a need that is checked before.
func TestNeedsNameToolsThatExist(t *testing.T) {
	for _, n := range needs {
		for _, name := range n.toInstall {
			if _, err := tools.Find(name); err != nil {
				t.Errorf("%s: %v", n.name, err)
			}
		}
		if (n.debian == "") == (n.remedy == "") {
			t.Errorf("%s has no remedy, or two", n.name)
		}
	}
	for name := range fetchers {
		if name == tools.OpenAPI {
			continue // the go command is there
		}
		if !slices.ContainsFunc(needs, func(n need) bool { return slices.Contains(n.toInstall, name) }) {
			t.Errorf("%s is fetched by a program that is not checked for", name)
		}
	}
}
