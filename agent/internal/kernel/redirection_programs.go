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

// This file manages the lifecycle of the redirection programs: attaching, adopting, checking and removing them.

// attach attaches the programs, and lets sidecars listen for redirected connections. If the verifier rejects them and
// the predecessor's programs are pinned, it controls those instead, so that running pods keep their connections.
func (r *Redirection) attach(p *publish.Publisher) error {
	options := redirect.Options{Cgroup: r.o.Cgroup, Dir: r.dir, CursorDir: r.o.SocketDir, Log: r.log}
	redirector, rejected := r.o.programs().OpenRedirector(options)
	if rejected != nil {
		if cgroup.VerifierLog(rejected) == "" {
			return rejected
		}
		var err error
		if redirector, err = redirect.Adopt(options); err != nil {
			return rejected
		}
	}
	tlsPods, _ := redirector.TLSPods()
	failed := map[string]error{}
	r.mu.Lock()
	r.redirector, r.offReason, r.err = redirector, string(redirect.ReasonOf(rejected)), rejected
	r.numbers, r.lacksPodRules = redirector, len(tlsPods) == 0 // the previous agent may not have written them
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
		r.log.Error("failed to load the redirection programs; using the previous agent's, which redirect only "+
			"open connections and mTLS pods", "error", rejected)
	} else {
		r.o.Health.Set(health.Redirect, health.OK)
		r.log.Info("redirection enabled", "cgroup", redirector.Cgroup(), "pins", r.dir, "made_anew", redirector.Recreated(), "maps_replaced", redirector.Replaced())
	}
	if r.needsListeners = redirector.Renumbered(); !r.needsListeners {
		p.SetRedirectListeners(redirector.Series())
	}
	return nil
}

// drainOldNumbers drains connections whose numbers were lost with the predecessor's maps. A new listener makes
// applications reconnect, so the destinations must be written to the kernel first.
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

// check releases the programs if they no longer work. Run reattaches them unless they conflict with other programs.
func (r *Redirection) check(p *publish.Publisher) {
	switch err := r.redirector.Check(); {
	case err == nil:
	case redirect.ReasonOf(err) == redirect.AttachPoint:
		r.log.Warn("reattaching the redirection programs", "error", err)
		r.close()
	default:
		r.disable(err, p)
	}
}

// disable stops redirection by this agent. Conflicting programs are detached: those that block an exclusive program,
// and those at the wrong cgroup.
//
// While the predecessor's programs are pinned, sidecars keep their listeners and clusters, as they do without an agent.
// Withdrawing them would close open connections, and a strict pod could not open new ones.
func (r *Redirection) disable(err error, p *publish.Publisher) {
	reason := cmp.Or(string(redirect.ReasonOf(err)), "error")
	r.closeRedirector(reason, err)
	if reason == string(redirect.Exclusive) || reason == string(redirect.AttachPoint) {
		_ = uninstall(r.dir, r.log)
	}
	if r.o.Health.Set(health.Redirect, health.Off(health.Reason(reason), err.Error())) {
		r.log.Warn("redirection is off", "reason", reason, "error", err)
	}
	if !redirect.Pinned(r.dir) {
		p.SetRedirectListeners(0)
	}
}

// uninstall detaches and removes the programs pinned in dir, unless an agent is using them.
func uninstall(dir string, log *slog.Logger) error {
	removed, err := redirect.Uninstall(dir, false)
	switch {
	case redirect.ReasonOf(err) == redirect.Busy:
	case err != nil:
		log.Warn("failed to detach the redirection programs; remove them with fingerpost uninstall node", "pins", dir, "error", err)
	case len(removed) > 0:
		log.Info("removed the redirection programs", "pins", dir)
	}
	return err
}

// close releases the programs so that another agent can take them over. They keep redirecting.
func (r *Redirection) close() {
	if r.closeRedirector(r.offReason, r.err) && r.err == nil {
		r.o.Health.Set(health.Redirect, health.ByOtherAgent)
	}
}

// closeRedirector closes the redirector and records the reason. It reports whether a redirector was open.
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

// RemoveRedirection detaches the programs that an earlier agent with --redirect left on this node. It is for agents
// without that flag, and waits until this agent holds the sockets.
func RemoveRedirection(ctx context.Context, dir string, holding *notify.Flag, log *slog.Logger) {
	log = log.With("part", health.Redirect)
	// The pins stay locked until the predecessor has closed its programs.
	for holding.Wait(ctx) && redirect.ReasonOf(uninstall(dir, log)) == redirect.Busy {
		if !notify.Sleep(ctx, batchInterval) {
			return
		}
	}
}
