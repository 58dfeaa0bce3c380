package main

import (
	"reflect"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

func TestGateMergesTheLinesOfAPackage(t *testing.T) {
	got := parseGate("# a comment\n\na\nb TestOne # why\nb -seeds=8 TestTwo\n")
	want := gate{
		module + "a": {},
		module + "b": {tests: []string{"TestOne", "TestTwo"}, flags: []string{"-seeds=8"}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestGateNamesOnlySecondTierTestsThatExist(t *testing.T) {
	secondTier := map[string][]string{}
	for _, d := range declaredTests(t) {
		if d.isBuiltWith(t, "integration") && !d.isBuiltWith(t) {
			secondTier[module+d.dir] = append(secondTier[module+d.dir], d.name)
		}
	}
	for path, s := range parseGate(gateText) {
		if secondTier[path] == nil {
			t.Errorf("%s names %s, which has no second-tier tests", gateFile, path)
		}
		for i, test := range s.tests {
			if !slices.Contains(secondTier[path], test) {
				t.Errorf("%s names %s, which is not a second-tier test of %s", gateFile, test, path)
			}
			if slices.Contains(s.tests[:i], test) {
				t.Errorf("%s names %s of %s twice", gateFile, test, path)
			}
		}
	}
}

func TestGateNamesOnlyToolsThatExist(t *testing.T) {
	if len(gateTools()) == 0 {
		t.Error("the gate has no tools")
	}
	for _, name := range gateTools() {
		if _, err := tools.Find(name); err != nil {
			t.Error(err)
		}
	}
}
