package kernel

import (
	"context"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// redirectionLoop is the state of [Redirection.Run]. Each step reads the changed inputs, and then advances through these
// states as far as it can:
//
//	         holds the sockets             attached            agent is ready, and
//	standby ──────────────────▶ attaching ─────────▶ attached ─────────────────────▶ written
//	                             │     ▲                 ▲     all rules are written    │
//	                       error │     │ checkInterval   └──────── a write fails ───────┘
//	                             ▼     │
//	                             failed
//
//	standby    holding is not set                 any state returns here when the sockets are released
//	attaching  no redirector                      retried while the predecessor has the programs, for handoverTimeout
//	failed     no redirector, recent failedAt     sidecars keep their listeners only if programs are pinned
//	attached   a redirector                       the kernel keeps the rules that it has
//	written    a redirector, and isWritten        only changes are written
//
// The programs are checked every checkInterval while there is a redirector. Programs at the wrong attach point lead
// back to attaching, and any other error to failed.
type redirectionLoop struct {
	r         *Redirection
	publisher *publish.Publisher
	holding   *notify.Flag

	// The inputs. Each channel signals a change since the last step.
	directory      *nodecache.Subscription
	security       securityWatch
	detected       detectionWatch
	addresses      addressWatch
	holdingChanged <-chan struct{}
	callersChanged <-chan struct{}
	ready          syncstate.Stage // nil once isReady is set
	clock          <-chan time.Time

	known     *resources.Destinations // the rules that the kernel should have
	isReady   bool
	isWritten bool // the kernel lacks only known.TakeChanges
	pauses    pauseDetector

	holdsSince time.Time // zero in standby
	failedAt   time.Time // of the last failure to attach; zero in standby
	checkedAt  time.Time
	sweptAt    time.Time
}

// Run manages redirection whenever this agent holds the sockets, until ctx is canceled. Destinations and pods are left
// unchanged until the agent is ready, because it may know less than its predecessor before then.
func (r *Redirection) Run(ctx context.Context, p *publish.Publisher, holding *notify.Flag, ready syncstate.Stage) {
	directory := r.o.Directory.SubscribeServices()
	defer directory.Close()
	defer r.changed.Notify()
	defer r.close()
	defer r.stopped.Store(true)
	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { r.headless.Keep(ctx, r.o.StateDir, r.log) })
	known := resources.NewDestinations(r.o.Directory)
	known.IncludePods(false)
	r.followDetected(known)
	l := &redirectionLoop{
		r:              r,
		publisher:      p,
		holding:        holding,
		directory:      directory,
		security:       securityWatch{policies: r.o.Store.Policies()},
		callersChanged: p.TLSCallersChanged(),
		ready:          ready,
		clock:          time.Tick(clockInterval),
		known:          known,
	}
	for ctx.Err() == nil {
		l.step()
		if !notify.IsClosed(r.started) {
			close(r.started)
		}
		l.wait(ctx)
	}
}

func (l *redirectionLoop) step() {
	l.readInputs()
	if !l.holding.IsSet() {
		l.r.close() // the agent that holds the sockets redirects
		l.holdsSince = time.Time{}
		l.failedAt = time.Time{}
		return
	}
	if l.holdsSince.IsZero() {
		l.holdsSince = time.Now()
		l.loadHeadless()
	}
	if l.isAttachDue() {
		l.attach()
	}
	if l.isAttached() && time.Since(l.checkedAt) > checkInterval {
		l.checkedAt = time.Now()
		l.r.check(l.publisher)
	}
	if l.isAttached() && l.isReady {
		l.write()
	}
}

func (l *redirectionLoop) isAttached() bool { return l.r.redirector != nil }

func (l *redirectionLoop) isAttachDue() bool {
	return !l.isAttached() && time.Since(l.failedAt) > checkInterval
}

// readInputs updates the destinations and the pods. It runs in every state.
func (l *redirectionLoop) readInputs() {
	l.holdingChanged = l.holding.Changed()
	l.security.update(l.known, l.publisher.Compiler().UncertifiedSince())
	l.known.Apply(l.directory.Poll(), l.detected.update(l.r.o.Detected, l.directory.PollServices()))
	if !l.isAttached() {
		l.known.TakeChanges() // the next redirector gets all destinations
		l.known.TakeHeadless()
	}
	l.addresses.update(l.r) // before the kernel gets rules for a new address
	if notify.IsClosed(l.callersChanged) {
		l.callersChanged = l.publisher.TLSCallersChanged()
		l.r.markUncertified(l.publisher)
	}
}

func (l *redirectionLoop) attach() {
	err := l.r.attach(l.publisher)
	switch {
	case err == nil:
		l.isWritten = false
		l.checkedAt = time.Now()
	case redirect.ReasonOf(err) == redirect.Busy && time.Since(l.holdsSince) < handoverTimeout:
		// The predecessor is about to close its programs.
	default:
		l.failedAt = time.Now()
		l.r.disable(err, l.publisher)
	}
}

// write brings the kernel up to date.
func (l *redirectionLoop) write() {
	isSweepDue := time.Since(l.sweptAt) > sweepInterval
	wasWritten := l.isWritten
	l.updateHeadless()
	l.isWritten = l.r.writeDestinations(l.known, wasWritten, l.publisher)
	if l.isWritten {
		l.publishHeadless()
		isFresh := l.pauses.hasCaughtUp(time.Now()) && l.publisher.IsFresh()
		l.r.renewRefusals(l.known, isFresh)
		l.r.drainOldNumbers(l.publisher)
	}
	l.r.writeDetected(l.detected.clients, !wasWritten || isSweepDue)
	if isSweepDue {
		l.sweptAt = time.Now()
		l.r.sweep(l.publisher.Compiler())
	}
}

// wait blocks until the next step is due.
func (l *redirectionLoop) wait(ctx context.Context) {
	batched := time.After(batchInterval)
	mustAttach := l.holding.IsSet() && l.isAttachDue()
	mustWrite := l.isAttached() && l.isReady && !l.isWritten
	var retry <-chan time.Time
	if mustAttach || mustWrite {
		retry = batched
	}
	select {
	case <-l.directory.Changed():
		<-batched
	case <-l.holdingChanged:
	case <-l.security.policiesChanged:
	case <-l.callersChanged:
	case <-l.detected.updated:
	case <-l.addresses.sidecarsChanged:
	case <-l.ready:
		l.ready = nil
		l.isReady = true
	case <-retry:
	case <-l.clock:
	case <-ctx.Done():
	}
}
