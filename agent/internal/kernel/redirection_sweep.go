package kernel

import (
	"errors"
	"maps"
	"net/netip"
	"time"
)

// sweep renews the heartbeat and removes the state of deleted pods. Without a heartbeat, the kernel stops redirecting
// pods without mTLS after three minutes.
func (r *Redirection) sweep() {
	if err := r.redirector.Renew(); err != nil {
		r.log.Warn("failed to renew the heartbeat; redirection will stop soon", "error", err)
	}
	if err := r.forgetDeletedPods(); err != nil {
		r.log.Warn("failed to remove deleted pods from redirection", "error", err)
	}
	if err := r.closeConnectionsToDeletedPods(); err != nil {
		r.log.Warn("failed to close connections to deleted pods", "error", err)
	}
}

// forgetDeletedPods disables redirection for deleted pods, and for the previous agent's pods whose sidecars have not
// reconnected, unless they use mTLS.
func (r *Redirection) forgetDeletedPods() error {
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
		if !live[pod.network] { // otherwise a new pod with the same address was initially mistaken for it
			errs = append(errs, r.redirector.Forget(pod.network))
		}
	}
	if time.Since(r.startedAt) < reconnectPeriod {
		return errors.Join(errs...)
	}
	tlsPods, err := r.redirector.TLSPods()
	if err != nil {
		return errors.Join(append(errs, err)...)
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
// pods are skipped so that they can finish their in-flight calls.
func (r *Redirection) closeConnectionsToDeletedPods() error {
	dir, store := r.o.Directory, r.o.Store
	for _, to := range r.listed {
		if pod, ok := dir.PodViewAt(to.Addr.Addr()); ok {
			r.lastPods[to.Addr.Addr()] = pod.UID
		} else if _, service := dir.ServiceAt(to.Addr.Addr()); service {
			r.lastPods[to.Addr.Addr()] = ""
		}
	}
	r.listed = nil
	err := r.redirector.Reset(func(addr netip.Addr) (exists bool) {
		if _, service := dir.ServiceAt(addr); service {
			return true
		}
		if uid, ok := r.lastPods[addr]; ok { // the address may have been reused by another pod
			return store.WithUID(uid) != nil
		}
		// A destination inherited from the previous agent may be a terminating pod.
		return store.At(addr) != nil || time.Since(r.startedAt) < reconnectPeriod
	})
	for addr, uid := range r.lastPods {
		if _, service := dir.ServiceAt(addr); !service && store.WithUID(uid) == nil {
			delete(r.lastPods, addr)
		}
	}
	return err
}
