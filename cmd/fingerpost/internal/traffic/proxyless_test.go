package traffic

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestProxylessCallsAreWholeBesideFailures(t *testing.T) {
	row := topRow{Name: strings.Repeat("long", 15), Proxyless: callstats.ProxylessRate{PerSecond: 146, NotOKPerSecond: 73}}
	row.Outcomes = []callstats.Outcome{{Status: callstats.StatusDeadlineExceeded, Minute: 5}}
	var out strings.Builder
	err := (&top{by: "workload"}).printTable(&out, &agentclient.Source{}, []topRow{row})
	if want := "146/s, 50% not OK  5 DEADLINE_EXCEEDED"; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("want %q in:\n%s%v", want, &out, err)
	}
}
