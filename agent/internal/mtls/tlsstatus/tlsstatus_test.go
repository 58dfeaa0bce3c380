package tlsstatus

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

func TestCertificateProblemsOfAPod(t *testing.T) {
	past, soon, later := time.Now().Add(-time.Hour), time.Now().Add(time.Hour), time.Now().Add(2*time.Hour)
	down := errors.New("controller is down")
	type states = []certificates.State
	for _, tc := range []struct {
		name    string
		states  states
		expires time.Time
		problem string // expected substring
	}{
		{name: "valid", states: states{{Expires: soon}}, expires: soon},
		{name: "two streams", states: states{{Expires: later}, {Expires: soon}}, expires: later},
		{name: "no stream", problem: "not connected"},
		{
			name:   "renewal fails",
			states: states{{Expires: soon, Err: down}}, expires: soon, problem: "failed to renew the certificate: controller is down",
		},
		{
			name:   "expired",
			states: states{{Expires: past, Err: down}}, expires: past, problem: "failed to obtain a certificate: controller is down",
		},
		{name: "never issued", states: states{{Err: down}}, problem: "failed to obtain a certificate: controller is down"},
	} {
		var row mtls.PodStatus
		addCertificate(&row, tc.states)
		problems := strings.Join(row.Problems, "; ")
		if !row.Expires.Equal(tc.expires) || (problems == "") != (tc.problem == "") || !strings.Contains(problems, tc.problem) {
			t.Errorf("%s: expires %s, problems %q", tc.name, row.Expires, problems)
		}
	}
}

func TestFailedHandshakesAreSorted(t *testing.T) {
	want := []mtls.Handshakes{
		{Direction: "inbound", Reason: "expired", Count: 3},
		{Direction: "inbound", Reason: "unknown CA", Count: 1},
		{Direction: "outbound", Reason: "expired", Count: 2},
	}
	failures := map[inbound.Handshake]uint64{}
	for _, h := range want {
		failures[inbound.Handshake{Direction: h.Direction, Reason: h.Reason}] = h.Count
	}
	var row mtls.PodStatus
	if addHandshakes(&row, failures); !slices.Equal(row.FailedHandshakes, want) {
		t.Errorf("got %v, want %v", row.FailedHandshakes, want)
	}
}
