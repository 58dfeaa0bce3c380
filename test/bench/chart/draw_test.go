package main

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"
)

func sampleResults() (results []result) {
	for _, s := range scenarios {
		for _, p := range panels {
			results = append(results, result{
				Name:   "balance/" + s.name + "/" + p.figure,
				Value:  18,
				Others: map[string]float64{"peak-ewma-model": 17, "least-request": 131, "round-robin": 1001},
			})
		}
	}
	return results
}

func TestChartShowsEveryValueAndLabelsTheModel(t *testing.T) {
	image, err := draw(sampleResults())
	if err != nil {
		t.Fatal(err)
	}
	var svg struct {
		Texts []string `xml:"text"`
	}
	if err := xml.Unmarshal(image, &svg); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"18 ms", "17 ms", "131 ms", "1001 ms", "18.0%", "Peak EWMA (a model, without a proxy)"} {
		if !slices.Contains(svg.Texts, want) {
			t.Errorf("the chart does not show %q: %q", want, svg.Texts)
		}
	}
}

func TestIncompleteResultsAreRejected(t *testing.T) {
	for want, edit := range map[string]func(*result){
		"balance/healthy/p99 is missing":                   func(r *result) { r.Name = "other" },
		"balance/healthy/p99 is from a short run":          func(r *result) { r.Short = true },
		"balance/healthy/p99 has no value for round-robin": func(r *result) { delete(r.Others, "round-robin") },
	} {
		results := sampleResults()
		edit(&results[0])
		if _, err := draw(results); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
