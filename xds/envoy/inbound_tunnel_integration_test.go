//go:build integration

package envoy

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

func TestEnvoyDecidesOnTunnelsAsTheAgentPredicts(t *testing.T) {
	r := testseed.Rand(3, 4)
	s, all := startRandomGuards(t, r)
	seen := map[authz.Result]int64{}
	for range 1500 {
		i := r.IntN(len(all))
		c := s.tunnel(all[i], pick(r, callers...), pick(r, s.ports...))
		want, _ := all[i].rules.Decide(c)
		if c.Port == s.ports[2] {
			want = undeclared
		}
		header := pick(r, http.Header{}, http.Header{"Content-Type": {"application/grpc"}})
		if got := s.connect(t, i, c, header); got != want {
			t.Fatalf("%+v %v is %s, want %s, by %s", c, header, got, want, all[i].rules)
		}
		seen[want]++
	}
	if len(seen) != 4 {
		t.Errorf("the cases have only these results: %v", seen)
	}
	s.WaitFor(t, time.Minute, func() error {
		if got, want := s.accepted.Load(), seen[authz.Allowed]+seen[authz.ShadowRefused]; got != want {
			return fmt.Errorf("the application accepted %d connections, want %d", got, want)
		}
		return nil
	})
}
