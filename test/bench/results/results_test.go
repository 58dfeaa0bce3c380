package main

import (
	"io"
	"os"
	"strings"
	"testing"
	"text/template"
)

// generated changes to the root of the repository, and returns the generated files by path.
func generated(t *testing.T) map[string]string {
	t.Helper()
	t.Chdir("../../..")
	files, err := generate()
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	for path, want := range generated(t) {
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%s is stale; make any edits in %s, and run go run ./test/bench/results", path, templateDir)
		}
	}
}

func TestRecordingReplacesOnlyMeasuredResultsAndRefusesOtherRuns(t *testing.T) {
	t.Chdir(t.TempDir())
	const (
		oldOne = `{"name":"a/one","value":1,"commit":"old","machine":"m"}`
		oldTwo = `{"name":"a/two","value":2,"ratio":4,"commit":"old","machine":"m"}`
		newOne = `{"name":"a/one","value":3,"commit":"new","machine":"n"}`
	)
	for _, step := range []struct{ results, refusal string }{
		{oldTwo + "," + oldOne, ""},
		{newOne + `,{"name":"b/one","commit":"new","machine":"n"}`, ""},
		{oldOne + `,{"name":"a/two","short":true,"commit":"new","machine":"n"}`, "a/two is from a short run"},
		{oldOne + `,{"name":"a/two"}`, "a/two has no commit"},
	} {
		if err := os.WriteFile("bench.json", []byte("["+step.results+"]"), 0o644); err != nil {
			t.Fatal(err)
		}
		err := record("bench.json")
		if (err == nil) != (step.refusal == "") || err != nil && !strings.Contains(err.Error(), step.refusal) {
			t.Errorf("%s: got %v, want %q", step.results, err, step.refusal)
		}
	}
	want := "[\n" + newOne + ",\n" + oldTwo + "\n]\n"
	if got, err := os.ReadFile(dataDir + "/a.json"); string(got) != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestTemplatesShowValuesWithTheirSource(t *testing.T) {
	results := map[string]result{
		"a": {Unit: "us", Value: 1234.4, Baseline: 2.46, Commit: "c", Machine: "m"},
		"b": {Unit: "%", Others: map[string]float64{"x": 0.0041}, Runs: 3, Commit: "d", Machine: "n"},
	}
	for _, c := range []struct{ text, want string }{
		{`{{both "a"}} {{source}}`, "1234 µs | 2.5 µs *One run at commit c (m).*"},
		{`{{$_ := show "a"}}{{$_ = source}}{{show "b" "x"}} {{source}}`, "0.0041% *Medians of 3 runs at commit d (n).*"},
		{`{{highest (matching ".")}} {{source}}`, "1234.4 *Medians of 1 to 3 runs at commit c (m) and commit d (n).*"},
		{`{{defaultMachine}} {{highest (matching ".")}} {{source}}`, "m 1234.4 *Medians of 1 to 3 runs at commit c and commit d (n).*"},
		{`{{both "z"}}{{show "b" "y"}}`, "results are missing; record the output of make bench ONLY=b,z"},
	} {
		f := &figures{results: results}
		var out strings.Builder
		if err := template.Must(template.New("").Funcs(f.funcs()).Parse(c.text)).Execute(&out, nil); err != nil {
			t.Fatal(err)
		}
		got := out.String()
		if err := f.err(); err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.text, got, c.want)
		}
	}
}

func TestRegionNeedsBothComments(t *testing.T) {
	const begin, end = "<!-- generated from " + templateDir + ": a -->", "<!-- end -->"
	for _, c := range []struct{ page, want string }{
		{"x" + begin + "old" + end + "y" + end, "x" + begin + "\n\nnew\n\n" + end + "y" + end},
		{"old" + end, ""},
		{begin + "old <!-- another region -->" + end, ""},
	} {
		if got, err := replaceRegion(c.page, "a", "new"); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%q: got %q, %v; want %q", c.page, got, err, c.want)
		}
	}
}

func TestPageListsEveryMissedTarget(t *testing.T) {
	t.Chdir("../../..")
	results, err := load()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}
	for name, r := range results {
		// The recorded text decides, so that the test also fails if the generator does not decode the field.
		isMissed := strings.Contains(string(r.line), `"met":false`)
		row := "| `" + name + "` | " + r.Target + " | " + quantity(r.Unit, r.Value) + " |"
		if isListed := strings.Contains(string(page), row); isListed != isMissed {
			t.Errorf("%s: missed is %v, but listed in %s is %v", name, isMissed, pagePath, isListed)
		}
	}
}

func TestReadmeCostsComeFromOneMachine(t *testing.T) {
	t.Chdir("../../..")
	results, err := load()
	if err != nil {
		t.Fatal(err)
	}
	f := &figures{results: results}
	templates, err := parseTemplates(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := templates.ExecuteTemplate(io.Discard, "readme-costs", nil); err != nil {
		t.Fatal(err)
	}
	first := f.used[0]
	for _, r := range f.used {
		if r.Machine != first.Machine {
			t.Errorf("%s is from %q, but %s is from %q; record both on one machine",
				r.Name, r.Machine, first.Name, first.Machine)
		}
	}
}
