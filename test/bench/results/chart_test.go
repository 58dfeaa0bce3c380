package main

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"
)

// sampleFigures has a tie with peak EWMA in every scenario but one-10x.
func sampleFigures() *figures {
	results := map[string]result{}
	others := map[string]float64{"virtual-peak-ewma": 17, "virtual-least-request": 131, "virtual-round-robin": 1001}
	for _, s := range scenarios {
		results[s.result(p99)] = result{Unit: "ms", Value: 17.4, Others: others}
		results[s.result(failed)] = result{Unit: "%", Others: others}
	}
	results["balance/faults/one-10x/p99"] = result{Unit: "ms", Value: 18, Others: others}
	results["balance/faults/one-10x/failed"] = result{Unit: "%", Value: 0.12, Others: others}
	return &figures{results: results}
}

func TestChartShowsEveryValueAndLabelsModelsAndLosses(t *testing.T) {
	image := []byte(drawChart(sampleFigures()))
	var svg struct {
		Texts []string `xml:"text"`
	}
	if err := xml.Unmarshal(image, &svg); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"17 ms", "18 ms, 0.12% fail (behind)", "131%", "1001%", "Tuned peak EWMA (model)",
	} {
		if !slices.Contains(svg.Texts, want) {
			t.Errorf("the chart does not show %q: %q", want, svg.Texts)
		}
	}
}

func TestLossesAreListedWithoutTies(t *testing.T) {
	f := sampleFigures()
	want := []string{"balance/faults/one-10x"}
	if got := f.behind("virtual-peak-ewma", f.matching(".")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestChartIncludesLosses(t *testing.T) {
	if losses := strings.Count(generated(t)[chartPath], "(behind)"); losses < 2 {
		t.Errorf("the chart shows %d losses; select at least 2 scenarios in which Fingerpost is behind", losses)
	}
}
