package main

import (
	"io"
	"testing"
)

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
