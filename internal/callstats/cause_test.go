package callstats

import (
	"strings"
	"testing"
)

func TestCauseTellsTheServersSidecarFromItsApplication(t *testing.T) {
	const reply = "upstream connect error or disconnect/reset before headers. reset reason: remote connection failure"
	const notListening = "does not accept connections from its own sidecar"
	for _, test := range []struct {
		address, message string
		reason           ReasonCode
		want             string
	}{
		{"192.0.2.1:15008", reply, ReasonRetriesExhausted, notListening},
		{"192.0.2.1:15008", reply, "", notListening},
		{"192.0.2.1:15008", "no database", ReasonRetriesExhausted, "failed the last attempt: no database"},
		{"192.0.2.1:15008", reply, ReasonConnectionFailed, "failed to connect to"},
		{"192.0.2.1:50051", reply, "", "returned UNAVAILABLE"},
	} {
		c := Call{Status: StatusUnavailable, Address: test.address, Message: test.message}
		c.SetReason(Reason{Code: test.reason})
		if got := c.Diagnose().What; !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
