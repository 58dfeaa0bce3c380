package kernel

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// keepPodRules is how long the kernel keeps the rules for pod addresses after the node's last mTLS pod, so that frequent
// Jobs do not cause them to be written again.
const keepPodRules = time.Hour

// writeDestinations brings the kernel up to date, and reports whether it succeeded. isWritten is the last result.
func (r *Redirection) writeDestinations(known *resources.Destinations, isWritten bool, p *publish.Publisher) bool {
	needsPods := r.needsPodRules()
	if known.IncludePods(needsPods); needsPods {
		defer r.markPodRulesWritten()
	}
	if isWritten {
		return r.updateDestinations(known.TakeChanges(), p)
	}
	return r.updateDestinations(known.All(), p)
}

// updateDestinations writes changes to the kernel and publishes the clusters for redirected calls. It reports whether
// the write succeeded.
func (r *Redirection) updateDestinations(changes redirection.Changes, p *publish.Publisher) bool {
	r.occupants.record(r.o.Directory, changes)
	changes.NamespaceOf = r.namespaceAt
	result, err := r.redirector.UpdateRules(changes)
	set := destinationCount{Redirected: result.InUse, Left: result.Waiting}
	r.mu.Lock()
	before := r.destinations
	if r.setErr = err; err == nil {
		r.destinations = set
	}
	r.mu.Unlock()
	if err != nil {
		r.log.Error("failed to update redirection destinations", "error", err)
		return false
	}
	state := health.OK
	if set.Left > 0 {
		state = health.On(health.Degraded, fmt.Sprintf("%d destinations redirected, %d over the limit bypass the sidecar; "+
			"reduce the Service and pod ports of namespace %q, which has most of them",
			set.Redirected, set.Left, result.MostWaiting))
		if before.Left == 0 {
			r.log.Warn("too many redirection destinations; connections to the excess bypass the sidecar",
				"redirected", set.Redirected, "left", set.Left, "namespace", result.MostWaiting)
		}
	}
	if r.err == nil {
		r.o.Health.Set(health.Redirect, state)
	}
	if changes.IsComplete {
		p.PublishDestinations()
	} else {
		p.PublishNumbers(result.Changed, len(changes.Services) > 0)
	}
	return true
}

// namespaceAt returns the namespace of the Service or pod with an address, or "" if it has just been deleted.
func (r *Redirection) namespaceAt(addr netip.Addr) string {
	if service, ok := r.o.Directory.ServiceAt(addr); ok {
		return service.Namespace
	}
	if pod := r.o.Store.At(addr); pod != nil {
		return pod.Namespace
	}
	return ""
}

// needsPodRules reports whether the node has had an mTLS pod lately. No other pod is redirected at a pod's address. If
// not, the next mTLS sidecar waits for the rules.
func (r *Redirection) needsPodRules() bool {
	if time.Since(r.sawTLSPod) < sweepInterval {
		return true
	}
	marked, err := r.redirector.TLSPods() // includes deleted pods that still run
	isTLS := func(p *kube.Record) bool { return p.TLS != nodecache.TLSDisabled }
	found := err != nil || len(marked) > 0 || len(r.o.Store.LocalPods(isTLS)) > 0
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, pod := range r.pods {
		found = found || pod.usesTLS
	}
	if found {
		r.sawTLSPod = time.Now()
	}
	isNeeded := time.Since(r.sawTLSPod) < keepPodRules
	r.lacksPodRules = r.lacksPodRules || !isNeeded
	return isNeeded
}

// markPodRulesWritten ends [Redirection.waitForPodRules]. A failed write counts too, and is reported as a failure.
func (r *Redirection) markPodRulesWritten() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lacksPodRules {
		r.lacksPodRules = false
		r.changed.Notify()
	}
}

// waitForPodRules blocks while the kernel lacks the rules for pod addresses, so that an mTLS pod cannot start without them.
func (r *Redirection) waitForPodRules(pod string) {
	r.waitWhile(func() bool { return r.lacksPodRules && r.pods[pod].usesTLS })
}

// waitWhile blocks while this agent redirects and a condition holds. It calls isPending with r.mu held.
func (r *Redirection) waitWhile(isPending func() bool) {
	for {
		changed := r.changed.Changed()
		r.mu.RLock()
		mustWait := r.redirector != nil && isPending()
		r.mu.RUnlock()
		if !mustWait {
			return
		}
		select {
		case <-changed:
		case <-time.After(sweepInterval): // the pod may have been deleted
		}
	}
}
