//go:build integration

// Package software_test runs third-party servers and clients directly, with sidecars, and in strict mode. The clients'
// output must be the same in each mode, except for what docs/reference/differences.md lists.
package software_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// mode is how all pods of a run are deployed.
type mode string

const (
	direct  mode = "direct"  // without sidecars
	labeled mode = "labeled" // with sidecars, without mTLS
	strict  mode = "strict"  // with mTLS, and no plaintext port
)

// tls returns the TLS label of the mode's pods.
func (m mode) tls() string {
	if m == strict {
		return mtls.Strict
	}
	return mtls.Disabled
}

// marker is part of the data that clients send and receive.
const marker = "plaintext-marker"

// compareModes runs a scenario in each mode, and compares its results with those of the direct run. Each of the texts
// must appear on the network in the direct run, and never in strict mode.
func compareModes(t *testing.T, texts []string, scenario func(*cluster)) {
	var want map[string]string
	for _, m := range []mode{direct, labeled, strict} {
		t.Run(string(m), func(t *testing.T) {
			c := newCluster(t, m, texts)
			scenario(c)
			c.checkCaptures()
			if m == direct {
				want = c.results
			}
			for _, name := range slices.Sorted(maps.Keys(want)) {
				if got := c.results[name]; got != want[name] {
					t.Errorf("%s:\n%.2000s\nwant as in the direct run:\n%.2000s", name, got, want[name])
				}
			}
		})
	}
}
