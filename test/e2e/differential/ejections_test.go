//go:build integration

package differential_test

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// All ready pods are healthy. Envoy may still eject one for reset calls, but only after the sidecar has lost a
// connection or its lease.

// forbidEjections makes every ejection a violation, unless an overloaded machine lets the lease expire before stop.
func (w *world) forbidEjections() (stop func()) {
	rig.Eventually(w.t, testbed.Timeout, w.checkLease)
	w.mayEject.Store(false)
	ctx, cancel := context.WithCancel(w.t.Context())
	var watch sync.WaitGroup
	watch.Go(func() {
		for ctx.Err() == nil && w.checkLease() == nil {
			time.Sleep(25 * time.Millisecond)
		}
		w.mayEject.Store(true)
	})
	return func() {
		cancel()
		watch.Wait()
	}
}

// checkLease returns an error unless the sidecar holds its agent's lease.
func (w *world) checkLease() error {
	var runtime struct {
		Entries map[string]struct {
			Value string `json:"final_value"`
		}
	}
	text, err := w.injected.Envoy.Get("/runtime")
	if err = errors.Join(err, json.Unmarshal([]byte(text), &runtime)); err != nil {
		return err
	}
	if runtime.Entries["fingerpost.fallback"].Value != "0" {
		return errors.New("the sidecar has no lease")
	}
	return nil
}

func (w *world) checkEjections() {
	endpoints := w.endpoints()
	for _, p := range w.players {
		if !p.journal.hasFailed() {
			p.checkEjections(endpoints)
		}
	}
}

func (p *player) checkEjections(endpoints []endpoint) {
	for _, e := range endpoints {
		switch {
		case !e.isEjected || !e.isOneOf(p.servers()):
		case p.hadResets.Load() && p.world.mayEject.Load():
			p.ejected.Store(true)
		default:
			p.journal.failf("the healthy pod at %s was ejected from %s", e.addr, e.cluster)
		}
	}
}

// wasEjected reports whether the sidecar has ejected one of the current pods, and was allowed to.
func (p *player) wasEjected() bool {
	if !p.ejected.Load() && p.hadResets.Load() {
		p.checkEjections(p.world.endpoints())
	}
	return p.ejected.Load()
}

func (p *player) noteResets(c call) {
	closeCounts := c.Kind == webSocket && p.options.has(keepalives, outliers, hedging) // they lower the threshold
	if closeCounts || c.Expires || c.ResponseHeader != "" || c.ClosesIdle || c.Idempotent && p.options.hedges() {
		p.hadResets.Store(true)
	}
}

func (p *player) forgetEjections() {
	p.hadResets.Store(p.hasStandby && p.hadResets.Load()) // its pods stay
	p.ejected.Store(false)
}
