package clientkey

import "testing"

// If the key changed, an agent upgrade would move every caller of a Service with session affinity to another pod.
func TestKeyIsStableAndAsLongAsTheMarker(t *testing.T) {
	got := string(Replace([]byte(Marker), "shop/web-2"))
	if want := "a3a26768b1598260"; got != want || len(got) != len(Marker) {
		t.Errorf("key %q, want %q with %d bytes", got, want, len(Marker))
	}
}
