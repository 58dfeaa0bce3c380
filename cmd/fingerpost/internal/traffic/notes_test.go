package traffic

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestNoteNamesTheNamespaceThatDemotedAPod(t *testing.T) {
	demoted := func(pod, caller string) callstats.PodSum {
		callee := callstats.Party{Namespace: "shop", Pod: pod}
		return callstats.PodSum{Callee: callee, Demotions: []callstats.PoolDemotion{{Namespace: caller}}}
	}
	got := callstats.DiagnosePods([]callstats.PodSum{demoted("a", "ads"), demoted("b", "shop")})
	if len(got) != 2 || !strings.Contains(got[0].Text(), "from namespace ads") || strings.Contains(got[1].Text(), "namespace") {
		t.Errorf("got %q", got)
	}
}

func TestNoteNamesSidecarsWithoutLatencies(t *testing.T) {
	reports := []callstats.Report{{Untimed: []callstats.Silent{{Client: "ads/a"}, {Client: "shop/web", Reason: "limit"}}}}
	got := DescribeMissing(reports, "shop", time.Now())
	if !slices.Equal(got, []string{"some calls of shop/web have no latency: limit"}) {
		t.Errorf("got %q", got)
	}
}
