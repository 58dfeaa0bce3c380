//go:build integration

package endings_test

import (
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
)

// The rows of differences.md for [call.isExcused].
const (
	halfMessageRow = "grpc-go reports `INTERNAL`"
	goAwayRow      = "`forceShutdown`"
)

// isExcused reports whether a result differs in a way that a sidecar cannot avoid.
func (c call) isExcused(control, proxied result) bool {
	// If the server's sidecar dies, the caller's sidecar discards what its client has not read, which can leave that with
	// half a message.
	if c.Path == encrypted && c.Ending == losesSidecar && c.ClientIsBehind {
		return c.Client == grpcGo && proxied.Code == codes.Internal
	}
	// Only a grpc-js client takes a call's status from GOAWAY. The other libraries get UNAVAILABLE directly too.
	if c.Client == grpcJS && c.Server == grpcJS && c.Ending == stopsAbruptly && c.Path != grpcTunnel {
		return control.Code == codes.Canceled && proxied.Code == codes.Unavailable
	}
	return false
}

func TestExceptionsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/differences.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []string{halfMessageRow, goAwayRow} {
		if !strings.Contains(string(page), row) {
			t.Errorf("differences.md has no row with %q", row)
		}
	}
}
