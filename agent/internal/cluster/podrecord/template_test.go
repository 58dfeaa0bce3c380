package podrecord

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

func TestTemplateKeyStoresAnnotationsInTheReleasedFormat(t *testing.T) {
	f := podFields{namespace: "ns", name: "a", uid: "u"}
	f.annotations.Set(annotations.Services, "1=a.B")
	f.annotations.Set(annotations.Upstreams, "cart")
	f.annotations.Set(annotations.RetryOn, "reset")
	f.annotations.Set(annotations.PlaintextPorts, "9")
	const want = "\x02ns\x00\x00\x00\x03Pod\x01a\x01u" + // namespace, hashes, owner
		"\x00\x01\x051=a.B\x00\x00\x00\x01\x04cart" + // dense annotations
		"\x02\x00\x05reset\x08\x019" + // sparse annotations
		"\x00\x00\x00\x00\x00\x00\x00" // ports, TLS, agent, agent's tunnels, key errors
	if got := string(f.templateKey(nil)); got != want {
		t.Errorf("key %q, want %q", got, want)
	}
}
