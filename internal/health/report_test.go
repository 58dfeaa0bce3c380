package health_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/fingerpost/fingerpost/internal/health"
)

func TestReportedFailures(t *testing.T) {
	for name, c := range map[string]struct{ status, want string }{
		"a list overrides the parts":    {`{"failures": [], "parts": {"redirect": "on", "strict": "off: too old"}}`, "[]"},
		"components override the parts": {`{"components": {}, "parts": {"redirect": "off: too old"}}`, "[]"},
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
		var status health.Report
		if err := json.Unmarshal([]byte(c.status), &status); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(status.Failed()); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestMessagesOfCurrentAgentsDecideNothing(t *testing.T) {
	want := health.Off(health.Error, "not asked for, or starting")
	report := health.Report{
		Components: map[string]health.State{health.Redirect: want},
		Parts:      map[string]string{health.Redirect: "on"},
	}
	if got := report.State(health.Redirect); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestTextsOfOlderAgentsBecomeStates(t *testing.T) {
	for text, want := range map[string]health.State{
		"":                                     {},
		"on":                                   health.OK,
		"on: 2 sidecars":                       health.On("", "2 sidecars"),
		"off":                                  health.Off(health.Error, ""),
		"off: kernel: permission denied":       health.Off(health.Error, "kernel: permission denied"),
		"off: not asked for (--redirect)":      health.Off(health.Disabled, "not asked for (--redirect)"),
		"off: no address (--client-address)":   health.Off(health.Disabled, "no address (--client-address)"),
		"off: switched off (--identity=false)": health.Off(health.Disabled, "switched off (--identity=false)"),
		"off: the agent is starting":           health.Off(health.Starting, "the agent is starting"),
		"none; from namespaces: shop":          health.On(health.Setting, "none; from namespaces: shop"),
	} {
		got := health.Report{Parts: map[string]string{"part": text}}.State("part")
		if got != want || got.String() != text {
			t.Errorf("%q: got %+v, printed as %q; want %+v", text, got, got, want)
		}
	}
}
