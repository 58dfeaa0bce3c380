package health_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/internal/health"
)

func TestReportedFailures(t *testing.T) {
	for name, c := range map[string]struct{ status, want string }{
		"a list overrides the parts": {`{"failures": [], "parts": {"redirect": "on", "strict": "off: too old"}}`, "[]"},
		"a feature of a newer agent": {
			`{"failures": [{"feature": "tunnel", "message": "no map", "fix": "reboot"}]}`,
			"[tunnel does not work: no map. Fix: reboot]",
		},
		"older agent, all on":   {`{"parts": {"redirect": "on", "strict": "on: no pod has TLS"}}`, "[]"},
		"older agent, disabled": {`{"parts": {"redirect": "off: not asked for (--redirect)", "strict": "off: it needs"}}`, "[]"},
		"older agent, starting": {`{"parts": {"redirect": "on", "strict": "off: the agent is starting"}}`, "[]"},
		"older agent, redirection rejected": {
			`{"parts": {"redirect": "off: kernel: permission denied", "strict": "off: it needs"}}`,
			"[redirection does not work: kernel: permission denied. Fix: upgrade the agent]",
		},
		"older agent, strict mode rejected": {
			`{"parts": {"redirect": "on", "strict": "off: R9 invalid mem access"}}`,
			"[strict mode does not work: R9 invalid mem access. Fix: upgrade the agent]",
		},
	} {
		var status struct {
			Failures []health.Failure
			Parts    map[string]string
		}
		if err := json.Unmarshal([]byte(c.status), &status); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(health.Reported(status.Failures, status.Parts)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
