package liveness

import (
	"testing"
	"time"
)

func TestAnnouncementIsPassedOnOnceAndOnlyWhileItIsNew(t *testing.T) {
	now := time.UnixMilli(1_800_000_000_000)
	ms := func(d time.Duration) int64 { return now.Add(d).UnixMilli() }
	var a announcement
	for _, step := range []struct {
		name string
		ms   int64
		want bool
	}{
		{"none", 0, false},
		{"from a clock far ahead", ms(time.Hour), false},
		{"old", ms(-time.Minute), false},
		{"first", ms(-time.Second), true},
		{"again", ms(-time.Second), false},
		{"of an agent that was later", ms(0), true},
		{"of an agent that was earlier", ms(-500 * time.Millisecond), false},
		{"from a clock a little ahead", ms(2 * time.Second), true},
	} {
		if got := a.receive(now, step.ms); got != step.want {
			t.Errorf("%s: new %t, want %t", step.name, got, step.want)
		}
	}
}
