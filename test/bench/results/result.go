package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// dataDir has a file in the format of bench.json for each group, which is the first element of a result's name.
const dataDir = "test/bench/results/data"

// result is an element of bench.json.
type result struct {
	Name, Unit      string
	Value, Baseline float64
	Others          map[string]float64
	Target          string
	Met             *bool // nil without a target
	Runs            int
	Short           bool
	Commit, Machine string

	line []byte // all fields, as the benchmark wrote them
}

func (r result) missesTarget() bool { return r.Met != nil && !*r.Met }

// load returns the recorded results by name. Results in the further files replace them.
func load(further ...string) (map[string]result, error) {
	files, err := filepath.Glob(dataDir + "/*.json")
	if err != nil {
		return nil, err
	}
	results := map[string]result{}
	for _, file := range append(files, further...) {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		if err := decode(text, results); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
	}
	return results, nil
}

func decode(text []byte, results map[string]result) error {
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil {
		return err
	}
	var lines []json.RawMessage
	if err := json.Unmarshal(compact.Bytes(), &lines); err != nil {
		return err
	}
	for _, line := range lines {
		r := result{line: line}
		switch err := json.Unmarshal(line, &r); {
		case err != nil:
			return err
		case r.Short:
			return fmt.Errorf("%s is from a short run; run make bench without -short", r.Name)
		case r.Commit == "" || r.Machine == "":
			return fmt.Errorf("%s has no commit or machine; run make bench without -smoke, -agent or -against", r.Name)
		}
		results[r.Name] = r
	}
	return nil
}

// record adds the results in a file to dataDir, one per line. If any result is refused, it adds none.
func record(file string) error {
	results, err := load(file)
	if err != nil {
		return err
	}
	groups := map[string][][]byte{}
	for _, name := range slices.Sorted(maps.Keys(results)) {
		group, _, _ := strings.Cut(name, "/")
		groups[group] = append(groups[group], results[name].line)
	}
	if err := os.MkdirAll(dataDir, 0o755); err != nil {
		return err
	}
	for group, lines := range groups {
		text := fmt.Appendf(nil, "[\n%s\n]\n", bytes.Join(lines, []byte(",\n")))
		if err := os.WriteFile(filepath.Join(dataDir, group+".json"), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}
