package kernel

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/bpf/cgroup"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// This file has the life cycle of the redirection programs: attaching, adopting, checking and removing them.

// attach attaches the programs, and lets sidecars listen for redirected connections. If the verifier rejects them and
// the predecessor's programs are pinned, it controls those instead, so that running pods keep their connections.
func (r *Redirection) attach(p *publish.Publisher) error {
	options := redirect.Options{Cgroup: r.o.Cgroup, Dir: r.dir, Log: r.log}
	redirector, rejected := redirect.Open(options)
	if rejected != nil {
		if cgroup.VerifierLog(rejected) == "" {
			return rejected
		}
		var err error
		if redirector, err = redirect.Adopt(options); err != nil {
			return rejected
		}
	}
	failed := map[string]error{}
	r.mu.Lock()
	r.redirector, r.offReason, r.err = redirector, string(redirect.ReasonOf(rejected)), rejected
	for name, pod := range r.pods {
		if err := r.allowLocked(name, pod); err != nil {
			failed[name] = err
		}
	}
	r.mu.Unlock()
	r.changed.Notify()
	for name, err := range failed {
		r.logNotAllowed(name, err)
	}
	if rejected != nil {
		r.o.Health.Set(health.Redirect, health.Off(health.Reason(redirect.ReasonOf(rejected)), rejected.Error()))
		r.log.Error("cannot load the redirection programs; using those of the previous agent, which redirect only "+
			"open connections and mTLS pods", "error", rejected)
	} else {
		r.o.Health.Set(health.Redirect, health.OK)
		r.log.Info("connections of pods with a sidecar are redirected", "cgroup", redirector.Cgroup(), "pins", r.dir, "made_anew", redirector.Recreated(), "maps_replaced", redirector.Replaced())
	}
	if r.needsListeners = redirector.Renumbered(); !r.needsListeners {
		p.SetRedirectListeners(redirector.Series())
	}
	return nil
}

// drainOldNumbers moves the connections whose numbers were lost with the predecessor's maps. A new listener makes
// applications reconnect, so the kernel must have the destinations first.
func (r *Redirection) drainOldNumbers(p *publish.Publisher) {
	switch {
	case r.needsListeners:
		r.needsListeners, r.drainingSince = false, time.Now()
		p.DrainRedirectListeners(r.redirector.Series())
	case !r.drainingSince.IsZero() && time.Since(r.drainingSince) > drainPeriod:
		r.drainingSince = time.Time{}
		p.SetRedirectListeners(r.redirector.Series())
	}
}

// check closes programs that no longer run as they should. Run attaches them again, unless
// they are in the way of other programs.
func (r *Redirection) check(p *publish.Publisher) {
	switch err := r.redirector.Check(); {
	case err == nil:
	case redirect.ReasonOf(err) == redirect.AttachPoint:
		r.log.Warn("programs for redirection are attached anew", "error", err)
		r.close()
	default:
		r.disable(err, p)
	}
}

// disable ends the redirection by this agent. Programs that are in the way of others are detached: beside
// one that must be alone, or, from an older agent, at the root of all cgroups.
//
// While the predecessor's programs are pinned, sidecars keep their listeners and clusters, as they do without an agent.
// Withdrawing them would end open connections, and a strict pod could open no new one.
func (r *Redirection) disable(err error, p *publish.Publisher) {
	reason := cmp.Or(string(redirect.ReasonOf(err)), "error")
	r.closeRedirector(reason, err)
	if reason == string(redirect.Exclusive) || reason == string(redirect.AttachPoint) {
		_ = uninstall(r.dir, r.log)
	}
	if r.o.Health.Set(health.Redirect, health.Off(health.Reason(reason), err.Error())) {
		r.log.Warn("connections are not redirected", "reason", reason, "error", err)
	}
	if !redirect.Pinned(r.dir) {
		p.SetRedirectListeners(0)
	}
}

// uninstall detaches and removes the programs that are pinned in dir, unless an agent has
// them.
func uninstall(dir string, log *slog.Logger) error {
	removed, err := redirect.Uninstall(dir, false)
	switch {
	case redirect.ReasonOf(err) == redirect.Busy:
	case err != nil:
		log.Warn("programs for redirection stay attached; remove them with fingerpost uninstall", "pins", dir, "error", err)
	case len(removed) > 0:
		log.Info("programs for redirection are detached and removed", "pins", dir)
	}
	return err
}

// close releases the programs, which go on to redirect. Another agent takes them over.
func (r *Redirection) close() {
	if r.closeRedirector(r.offReason, r.err) && r.err == nil {
		r.o.Health.Set(health.Redirect, health.ByOtherAgent)
	}
}

// closeRedirector sets why this agent does not redirect, and reports whether it did.
func (r *Redirection) closeRedirector(offReason string, err error) (redirected bool) {
	r.mu.Lock()
	redirector := r.redirector
	if redirector != nil || offReason != r.offReason {
		r.changed.Notify()
	}
	r.redirector, r.offReason, r.err, r.setErr = nil, offReason, err, nil
	r.mu.Unlock()
	if redirector != nil {
		redirector.Close()
	}
	return redirector != nil
}

// RemoveRedirection detaches the programs that an agent with --redirect left on this node,
// once this agent, which runs without, holds the sockets.
func RemoveRedirection(ctx context.Context, dir string, holding *notify.Flag, log *slog.Logger) {
	log = log.With("part", health.Redirect)
	// The pins are busy while the predecessor is about to close its programs.
	for holding.Wait(ctx) && redirect.ReasonOf(uninstall(dir, log)) == redirect.Busy {
		if !notify.Sleep(ctx, gatherInterval) {
			return
		}
	}
}
