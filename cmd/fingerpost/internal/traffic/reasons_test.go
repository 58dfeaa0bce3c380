package traffic

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestReasonsAreTruncatedOnlyOnATerminal(t *testing.T) {
	row := topRow{Name: "Deployment/cart"}
	for _, status := range []string{"UNAVAILABLE", "DEADLINE_EXCEEDED", "PERMISSION_DENIED"} {
		o := callstats.Outcome{Status: status, Minute: 100}
		o.SetReason(callstats.Reason{Code: callstats.ReasonOf(callstats.Denied)})
		row.Outcomes = append(row.Outcomes, o)
	}
	for width, want := range map[int]string{
		0:  "PERMISSION_DENIED (denied by policy)\n",
		80: "  100 UNAVAILABLE (denied by policy)…\n", // the first reason stays whole
	} {
		var out strings.Builder
		err := (&top{by: "workload", width: width}).printTable(&out, &agentclient.Source{}, []topRow{row})
		if err != nil || !strings.HasSuffix(out.String(), want) {
			t.Errorf("with the width %d: %v\n%s", width, err, &out)
		}
	}
}
