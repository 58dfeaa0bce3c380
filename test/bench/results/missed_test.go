package main

import (
	"os"
	"strings"
	"testing"
)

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
