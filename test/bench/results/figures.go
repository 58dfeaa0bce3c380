package main

import (
	"fmt"
	"maps"
	"math"
	"path"
	"regexp"
	"slices"
	"strings"
	"text/template"
)

// These select a result's own value and its baseline. Any other way is a key of [result.Others].
const fingerpost, baseline = "fingerpost", "baseline"

// figures gives templates access to the results.
type figures struct {
	results map[string]result
	used    []result // since the last call of source
	machine string   // the machine that source does not name
	missing []string
}

func (f *figures) funcs() template.FuncMap {
	return template.FuncMap{
		"value":          f.value,
		"show":           f.show,
		"both":           func(name string) string { return f.show(name) + " | " + f.show(name, baseline) },
		"matching":       f.matching,
		"missed":         f.missed,
		"result":         f.result,
		"highest":        f.highest,
		"behind":         f.behind,
		"source":         f.source,
		"defaultMachine": f.defaultMachine,
		"number":         number,
		"quantity":       quantity,
		"fields":         strings.Fields,
		"minus":          func(a, b float64) float64 { return a - b },
		"divide":         func(a, b float64) float64 { return a / b },
	}
}

// value returns Fingerpost's value of a result, or the value of the optional way. [figures.err] reports missing values.
func (f *figures) value(name string, way ...string) float64 {
	r, ok := f.results[name]
	if ok {
		f.used = append(f.used, r)
	}
	value := r.Value
	switch {
	case len(way) == 0 || way[0] == fingerpost:
	case way[0] == baseline:
		value = r.Baseline
	default:
		value, ok = r.Others[way[0]]
	}
	if !ok {
		f.missing = append(f.missing, name)
	}
	return value
}

// result returns a whole result, which source does not count as read. [figures.err] reports it if it is missing.
func (f *figures) result(name string) result {
	r, ok := f.results[name]
	if !ok {
		f.missing = append(f.missing, name)
	}
	return r
}

// show returns a value with its unit.
func (f *figures) show(name string, way ...string) string {
	return quantity(f.results[name].Unit, f.value(name, way...))
}

// matching returns the sorted names of the results that match a regular expression.
func (f *figures) matching(pattern string) []string {
	re := regexp.MustCompile(pattern)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f.results)), func(name string) bool { return !re.MatchString(name) })
}

// missed returns the sorted names of the results that match a regular expression and miss their target.
func (f *figures) missed(pattern string) []string {
	return slices.DeleteFunc(f.matching(pattern), func(name string) bool { return !f.results[name].missesTarget() })
}

// behind returns the scenarios in which Fingerpost is behind a way in any of the named results.
func (f *figures) behind(way string, names []string) []string {
	var lost []string
	for _, name := range names {
		if f.value(name) > tie*f.value(name, way) {
			lost = append(lost, path.Dir(name))
		}
	}
	return distinct(lost)
}

func (f *figures) highest(names []string) (value float64) {
	for _, name := range names {
		value = max(value, f.value(name))
	}
	return value
}

// defaultMachine returns the machine with the most results. Later calls of source name only other machines.
func (f *figures) defaultMachine() string {
	counts := map[string]int{}
	for _, r := range f.results {
		counts[r.Machine]++
	}
	for _, machine := range slices.Sorted(maps.Keys(counts)) {
		if counts[machine] > counts[f.machine] {
			f.machine = machine
		}
	}
	return f.machine
}

// source describes the origin of the values that were read since its last call.
func (f *figures) source() string {
	commits := map[string][]string{} // by machine
	fewest, most := math.MaxInt, 0
	for _, r := range f.used {
		commits[r.Machine] = append(commits[r.Machine], r.Commit)
		fewest, most = min(fewest, max(r.Runs, 1)), max(most, r.Runs)
	}
	f.used = nil
	var origins []string
	for machine, list := range commits {
		origin := "commit " + strings.Join(distinct(list), " or ")
		if machine != f.machine {
			origin += " (" + machine + ")"
		}
		origins = append(origins, origin)
	}
	runs := "One run"
	if fewest < most {
		runs = fmt.Sprintf("Medians of %d to %d runs", fewest, most)
	} else if most > 1 {
		runs = fmt.Sprintf("Medians of %d runs", most)
	}
	return fmt.Sprintf("*%s at %s.*", runs, strings.Join(distinct(origins), " and "))
}

func (f *figures) err() error {
	if len(f.missing) == 0 {
		return nil
	}
	return fmt.Errorf("results are missing; record the output of make bench ONLY=%s", strings.Join(distinct(f.missing), ","))
}

func distinct(all []string) []string { return slices.Compact(slices.Sorted(slices.Values(all))) }

// number formats a value with two significant digits, or as an integer if it has more.
func number(value float64) string {
	if math.Abs(value) >= 10 {
		return fmt.Sprintf("%.0f", value)
	}
	return fmt.Sprintf("%.2g", value)
}

// quantity formats a number with its unit.
func quantity(unit string, value float64) string {
	if rest, ok := strings.CutPrefix(unit, "us"); ok {
		unit = "µs" + rest
	}
	if strings.HasPrefix(unit, "%") {
		return number(value) + unit
	}
	return number(value) + " " + unit
}
