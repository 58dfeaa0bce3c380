//go:build linux

package agent

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
)

func TestFailureStopsTheFirstRunnerBeforeTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("failure")
		events := make(chan string, 4)
		err := runAll(t.Context(), func(stopOthers func()) []runner {
			return []runner{
				{name: "other", run: func(ctx context.Context) {
					<-ctx.Done()
					events <- "other"
				}},
				{name: "first", stopsFirst: true, run: func(ctx context.Context) {
					<-ctx.Done()
					synctest.Wait()
					events <- "first"
					stopOthers()
				}},
				{name: "disabled", disabled: true, run: func(context.Context) { events <- "disabled" }},
				{name: "waiting", after: make(chan struct{}), run: func(context.Context) { events <- "waiting" }},
				{name: "failing", runOrFail: func(context.Context) error { return failure }},
			}
		})
		close(events)
		var got []string
		for event := range events {
			got = append(got, event)
		}
		if want := []string{"first", "other"}; !errors.Is(err, failure) || !slices.Equal(got, want) {
			t.Errorf("got %q and error %v, want %q and the failure", got, err, want)
		}
	})
}
