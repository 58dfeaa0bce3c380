//go:build linux

package agent

import (
	"context"
	"runtime/pprof"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
)

// runner is one of the agent's long-running goroutines.
type runner struct {
	name     string // the value of the label "runner" in profiles
	disabled bool
	after    syncstate.Stage // if set, the runner starts only once the agent has reached this stage
	// stopsFirst marks the runner that must release the others: at shutdown, only its context is canceled.
	stopsFirst bool

	// Exactly one of these is set. An error stops the agent.
	run       func(context.Context)
	runOrFail func(context.Context) error
}

// runAll starts the runners, and waits until all have returned. Shutdown begins when ctx is canceled or a runner fails.
// It continues when the runner with stopsFirst calls stopOthers.
func runAll(ctx context.Context, list func(stopOthers func()) []runner) error {
	group, stopping := errgroup.WithContext(ctx)
	running, stopOthers := context.WithCancel(context.WithoutCancel(ctx))
	defer stopOthers()
	for _, r := range list(stopOthers) {
		switch {
		case r.disabled:
		case r.stopsFirst:
			group.Go(func() error { return r.call(stopping) })
		default:
			group.Go(func() error { return r.call(running) })
		}
	}
	return group.Wait()
}

// call runs the runner in the calling goroutine.
func (r runner) call(ctx context.Context) error {
	ctx = pprof.WithLabels(ctx, pprof.Labels("runner", r.name))
	pprof.SetGoroutineLabels(ctx)
	if r.after != nil {
		select {
		case <-r.after:
		case <-ctx.Done():
			return nil
		}
	}
	if r.runOrFail != nil {
		return r.runOrFail(ctx)
	}
	r.run(ctx)
	return nil
}
