package health_test

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/health"
)

func TestAgentProblemsFollowCodesAndNotMessages(t *testing.T) {
	for name, c := range map[string]struct {
		status string
		want   []string
	}{
		"disabled": {status: `{"components": {"redirect": {"state": "off", "reason": "disabled", "message": "error"}}}`},
		"off": {
			status: `{"components": {"peers": {"state": "off", "reason": "error", "message": "not asked for"}}}`,
			want:   []string{"peers is off: not asked for"},
		},
		"a feature of a newer agent": {
			status: `{"failures": [{"feature": "tunnel", "message": "no map", "fix": "reboot"}]}`,
			want:   []string{"tunnel does not work: no map"},
		},
	} {
		report := health.Report{Gate: health.GateOpen, Source: health.Source{Synced: true}}
		if err := json.Unmarshal([]byte(c.status), &report); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, p := range report.AgentProblems() {
			got = append(got, p.Cause())
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
