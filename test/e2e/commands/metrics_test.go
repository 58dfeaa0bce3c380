//go:build integration

package commands_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The page is generated from the source code. This test checks the generator against what an agent really exports.
func TestEveryMetricIsInTheDocs(t *testing.T) {
	const page = "docs/reference/metrics.md"
	docs, err := os.ReadFile("../../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	w := testbed.NewManifest(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	a := testbed.NewNode(t).StartAgent(t, "--source", w.Write().Source()).WaitReady()
	_, scrape, err := a.Get("/metrics")
	if err != nil {
		t.Fatal(err)
	}
	// Each match has the name, the type and the first sample.
	metrics := regexp.MustCompile(`(?m)^# TYPE (fingerpost_\w+) (\w+)\n(.*)`).FindAllStringSubmatch(scrape, -1)
	if len(metrics) < 10 {
		t.Fatalf("scraped only %d Fingerpost metrics", len(metrics))
	}
	label := regexp.MustCompile(`[{,](\w+)="`)
	for _, m := range metrics {
		name, kind, sample := m[1], m[2], m[3]
		_, row, found := strings.Cut(string(docs), "\n| `"+name+"` | "+kind+" |")
		if !found {
			t.Errorf("%s %s is not in %s", kind, name, page)
			continue
		}
		documented, _, _ := strings.Cut(row, "|")
		for _, l := range label.FindAllStringSubmatch(sample, -1) {
			if l[1] != "le" && !strings.Contains(documented, "`"+l[1]+"`") {
				t.Errorf("label %s of %s is not in %s", l[1], name, page)
			}
		}
	}
}
