package main

import (
	_ "embed"
	"maps"
	"slices"
	"strings"
)

const gateFile = "test/runtests/gate.txt"

//go:embed gate.txt
var gateText string

//go:embed gate-tools.txt
var gateToolsText string

// gateTools returns the names of the tools that make test-gate installs.
func gateTools() (names []string) {
	for line := range strings.Lines(gateToolsText) {
		if !strings.HasPrefix(line, "#") {
			names = append(names, strings.Fields(line)...)
		}
	}
	return names
}

// gate has the second-tier tests that every change must pass, by import path.
type gate map[string]selection

// selection is what the gate runs of one package. A listed test that does not run is a failure.
type selection struct {
	tests []string // nil for all
	flags []string // of the test binary
}

// parseGate parses the format that gate.txt describes.
func parseGate(text string) gate {
	g := gate{}
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		path := module + words[0]
		s := g[path]
		for _, word := range words[1:] {
			if strings.HasPrefix(word, "-") {
				s.flags = append(s.flags, word)
			} else {
				s.tests = append(s.tests, word)
			}
		}
		g[path] = s
	}
	return g
}

func (g gate) packages() []string { return slices.Sorted(maps.Keys(g)) }

func (r *runner) useGate(string) error {
	r.all = true
	r.gate = parseGate(gateText)
	return nil
}
