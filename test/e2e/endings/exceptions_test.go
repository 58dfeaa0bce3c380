//go:build integration

package endings_test

import (
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
)

// halfMessageRow is in the row of differences.md for [call.isExcused].
const halfMessageRow = "grpc-go reports `INTERNAL`"

// isExcused reports whether a result differs in a way that a sidecar cannot avoid.
func (c call) isExcused(proxied result) bool {
	// If the server's sidecar dies, the caller's sidecar discards what its client has not read, which can leave that with
	// half a message.
	if c.Path == encrypted && c.Ending == losesSidecar && c.ClientIsBehind {
		return c.Client == grpcGo && proxied.Code == codes.Internal
	}
	return false
}

func TestExceptionsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/differences.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), halfMessageRow) {
		t.Errorf("differences.md has no row with %q", halfMessageRow)
	}
}
