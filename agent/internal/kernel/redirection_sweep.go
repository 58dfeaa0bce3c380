package kernel

import (
	"errors"
	"maps"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// sweep renews the heartbeat and removes the state of deleted pods. After three minutes without a heartbeat, the
// kernel treats the agent as down.
func (r *Redirection) sweep(compiler *resources.Compiler) {
	if err := r.redirector.Renew(); err != nil {
		r.log.Warn("failed to renew the heartbeat; redirection will stop soon", "error", err)
	}
	if err := r.forgetDeletedPods(); err != nil {
		r.log.Warn("failed to remove deleted pods from redirection", "error", err)
	}
	if err := r.closeConnectionsToDeletedPods(compiler.KeptAddrs()); err != nil {
		r.log.Warn("failed to close connections to deleted pods", "error", err)
	}
}

// forgetDeletedPods disables redirection for deleted pods unless they are still strict, and for other pods without a
// known sidecar, such as the previous agent's, unless they use mTLS.
func (r *Redirection) forgetDeletedPods() error {
	tlsPods, err := r.redirector.TLSPods()
	if err != nil {
		return err
	}
	deleted := map[string]redirectedPod{}
	r.mu.RLock()
	pods := maps.Clone(r.pods)
	r.mu.RUnlock()
	for name, pod := range pods {
		if record := r.o.Store.WithUID(pod.uid); record == nil || record.String() != name {
			deleted[name] = pod
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	live := map[uint64]bool{}
	for name, pod := range r.pods {
		if deleted[name] == pod { // otherwise a new pod has reused the name
			delete(r.pods, name)
		} else {
			live[pod.network] = true
		}
	}
	for _, pod := range deleted {
		// A live network belongs to a new pod with the same address, which was initially mistaken for the deleted pod.
		if !live[pod.network] && !tlsPods[pod.network].Strict {
			errs = append(errs, r.redirector.Forget(pod.network))
		}
	}
	if time.Since(r.startedAt) < reconnectPeriod {
		return errors.Join(errs...)
	}
	allowed, err := r.redirector.Allowed()
	errs = append(errs, err)
	for network := range allowed {
		if _, tls := tlsPods[network]; !live[network] && !tls {
			errs = append(errs, r.redirector.Forget(network))
		}
	}
	return errors.Join(errs...)
}

// closeConnectionsToDeletedPods closes proxied connections to pods and Services that no longer exist. Otherwise the sidecar
// would fail every call on them with UNAVAILABLE, and a client with an open connection does not re-resolve. Terminating
// pods are skipped so that they can finish their in-flight calls, and so are the connections that still lead to a headless
// Service, or to the pods that a deleted Service has kept.
func (r *Redirection) closeConnectionsToDeletedPods(kept map[netip.Addr]bool) error {
	leadsToService := r.expireHeadless()
	exists := func(addr netip.Addr) bool {
		if leadsToService[addr] || kept[addr] {
			return true
		}
		if _, service := r.o.Directory.ServiceAt(addr); service {
			return true
		}
		if uid, ok := r.occupants.byAddr[addr]; ok { // the address may have been reused by another pod
			return r.o.Store.WithUID(uid) != nil
		}
		// A destination inherited from the previous agent may be a terminating pod.
		return r.o.Store.At(addr) != nil || time.Since(r.startedAt) < reconnectPeriod
	}
	defer r.occupants.forgetDeleted(exists)
	return r.redirector.Reset(exists)
}
