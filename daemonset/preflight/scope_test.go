package preflight

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// callsClient responds with its rows as the call metrics.
type callsClient []callstats.Row

func (c callsClient) Do(_ context.Context, e *adminapi.Endpoint, _ url.Values) ([]byte, error) {
	if e != adminapi.Calls {
		return []byte("[]"), nil
	}
	return json.Marshal([]callstats.Report{{Rows: c}})
}

func TestOutageFailsOnlyTheNamespacesThatItConcerns(t *testing.T) {
	outage := callsClient{{
		Caller:   callstats.Party{Namespace: "shop", Workload: "Deployment/web"},
		Service:  "bank/teller", // the calls reached no pod
		Outcomes: []callstats.Outcome{{Status: callstats.StatusUnavailable, Minute: 50, Total: 50}},
	}}
	for namespace, want := range map[string]int{"": 1, "shop": 1, "bank": 1, "ads": 0} {
		r := &Report{Namespace: namespace}
		Calls(t.Context(), r, outage)
		if r.Missing() != want {
			t.Errorf("namespace %q: got %+v, want %d failures", namespace, r.Findings, want)
		}
	}
}

func TestProblemsAreNarrowedToTheNamespace(t *testing.T) {
	web, banner := diagnosis.Pod("shop/web"), diagnosis.Pod("ads/banner")
	r := &Report{Namespace: "shop"}
	r.addProblems([]diagnosis.Problem{
		diagnosis.ConfigRejected.Raise("both").For(web, banner),
		diagnosis.ConfigRejected.Raise("foreign").For(banner),
		diagnosis.ConnectionsFailing.Raise("inbound").For(banner).To("shop/cart"),
		diagnosis.ConnectionsFailing.Raise("between others").For(banner).To("bank/teller"),
		diagnosis.RedirectionFailed.Raise("of the node").For(banner),
	})
	var got []string
	for _, f := range r.Findings {
		got = append(got, f.Found)
	}
	if want := []string{"shop/web: both", "ads/banner: inbound", "of the node"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
