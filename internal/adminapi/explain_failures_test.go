package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// slowAgent takes a second for each request. Without an explanation, it fails those requests.
type slowAgent struct {
	calls       []callstats.Call
	explanation string
}

func (a slowAgent) Do(_ context.Context, e *Endpoint, _ url.Values) ([]byte, error) {
	time.Sleep(time.Second)
	switch {
	case e == RecentCalls:
		return json.Marshal(a.calls)
	case a.explanation == "":
		return nil, errors.New("pod not found")
	}
	return []byte(a.explanation), nil
}

func TestEveryFailingEdgeGetsAWholeCause(t *testing.T) {
	const edges, own = 12, "192.0.2.1:80 returned INTERNAL: disk full"
	long := strings.Repeat("a long cause, ", 30)
	for name, test := range map[string]struct{ explanation, want string }{
		"the agent knows the cause": {`{"code":"OK","observed":{"cause":"` + long + `"}}`, long},
		"the request fails":         {"", own},
		"the agent only predicts":   {`{"code":"INTERNAL","cause":"predicted"}`, own},
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := slowAgent{explanation: test.explanation}
			var report callstats.Report
			for i := range edges {
				caller := callstats.Party{Namespace: "shop", Workload: fmt.Sprint("Deployment/web", i)}
				report.Rows = append(report.Rows, callstats.Row{
					Caller: caller, Service: "shop/cart", Outcomes: []callstats.Outcome{{Status: "INTERNAL", Total: 9, Minute: 9}},
				})
				call := callstats.Call{Caller: caller, Service: "shop/cart", Address: "192.0.2.1:80", Status: "INTERNAL", Message: "disk full"}
				rare := call
				rare.Status = "UNKNOWN"
				agent.calls = append(agent.calls, call, rare)
			}
			quotes := map[string]int{}
			for _, p := range callstats.DiagnoseCallsWith([]callstats.Report{report}, NewFailureExplainer(t.Context(), agent)) {
				quotes[strings.Replace(p.Quote, " (Service shop/cart)", "", 1)]++
			}
			want := map[string]int{own: edges - minExplained}
			want[test.want] += minExplained
			if fmt.Sprint(quotes) != fmt.Sprint(want) {
				t.Errorf("%s: got %v, want %v", name, quotes, want)
			}
		})
	}
}
