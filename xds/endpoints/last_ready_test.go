package endpoints

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// targetOf returns a target with a pod for each letter. Capital letters are ready.
func targetOf(pods string) *Target {
	t := &Target{}
	for _, letter := range strings.Split(pods, "") {
		uid := strings.ToLower(letter)
		c := Candidate{Endpoint: Endpoint{Pod: &nodecache.Pod{UID: uid}, Addr: netip.MustParseAddrPort("10.0.0.1:80")}}
		if uid == letter {
			c.NotCalled = EndpointNotReady
		}
		t.Candidates = append(t.Candidates, c)
	}
	return t
}

func TestLastReady(t *testing.T) {
	for name, c := range map[string]struct {
		states []string
		gap    time.Duration
		want   string
	}{
		"one is still ready":        {states: []string{"AB", "aB"}},
		"unready together":          {states: []string{"AB", "ab"}, want: "ab"},
		"unready in turn":           {states: []string{"AB", "aB", "ab"}, gap: 10 * time.Second, want: "ab"},
		"one was unready for long":  {states: []string{"AB", "aB", "ab"}, gap: time.Minute, want: "b"},
		"unready for long together": {states: []string{"AB", "ab", "ab"}, gap: time.Hour, want: "ab"},
		"never ready":               {states: []string{"A", "ab"}, want: "a"},
		"replaced":                  {states: []string{"A", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			var last LastReady
			now, got := time.Now(), ""
			for _, pods := range c.states {
				now, got = now.Add(c.gap), ""
				for _, kept := range last.Update(targetOf(pods), now) {
					got += kept.Pod.UID
				}
			}
			if got != c.want {
				t.Errorf("kept %q, want %q", got, c.want)
			}
		})
	}
}
