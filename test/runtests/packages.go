package main

import (
	"context"
	"fmt"
	"strings"
)

const module = "github.com/fingerpost/fingerpost/"

// testPackage is a package with tests.
type testPackage struct {
	path, dir string
	shards    int // zero means one
	race      bool
	isSplit   bool // see [raceTests]
	isAlone   bool // see [runAlone]
}

// matches reports whether the package is a directory of the module, or below it if the pattern ends with "/...".
func (p testPackage) matches(pattern string) bool {
	dir, recursive := strings.CutSuffix(pattern, "/...")
	return p.path == module+dir || recursive && strings.HasPrefix(p.path, module+dir+"/")
}

// listPackages returns the packages that match the patterns and have tests in the runner's tiers.
func (r *runner) listPackages(ctx context.Context, patterns []string) ([]testPackage, error) {
	const format = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}"
	out, err := compiler(ctx, "go", append([]string{"list", r.tags(), "-f", format}, patterns...)...).Output()
	if err != nil {
		return nil, fmt.Errorf("list packages: %w", err)
	}
	var packages []testPackage
	for line := range strings.Lines(string(out)) {
		path, dir, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		packages = append(packages, testPackage{path: path, dir: dir})
	}
	if len(packages) == 0 {
		return nil, fmt.Errorf("no tests in %s", strings.Join(patterns, " "))
	}
	return packages, nil
}

// tags returns the flag that selects the tiers.
func (r *runner) tags() string {
	if r.all {
		return "-tags=grpcnotrace,integration"
	}
	return "-tags=grpcnotrace"
}
