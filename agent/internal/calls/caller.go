package calls

import (
	"cmp"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// identifyCaller returns a stream's caller: the authenticated pod, or else the pod named in node.id. It returns nil if
// the pod is unknown but may still appear. If now is set, it decides immediately unless the store is empty.
func (r *Receiver) identifyCaller(st *stream, now bool) *attribution.Caller {
	identity := ads.CallerOf(st.ctx)
	c := &attribution.Caller{Authenticated: identity.Pod != "" || r.hasTokenOfPod(st)}
	pod := cmp.Or(identity.Pod, st.nodeID)
	namespace, name, err := resources.ParseNodeID(pod)
	var record *kube.Record
	if err == nil {
		record = r.o.Store.RecentPod(namespace, name)
	}
	mayWait := !now || !r.o.Stages.HasPods()
	isPodUnknown := record == nil && err == nil
	isIdentityPending := identity.Pending && !c.Authenticated
	switch {
	case mayWait && (isPodUnknown || isIdentityPending):
		return nil
	case record == nil, !c.Authenticated && record.Node != r.o.Node: // that pod cannot be a client of this agent
		return &attribution.Caller{}
	}
	c.Pod, c.Namespace, c.Party = pod, namespace, attribution.PartyOf(record.Workload, record.OwnerName)
	if record.TLS != nodecache.TLSDisabled {
		c.TLSPod = &record.Pod
	}
	return c
}

// mayBalance reports whether a caller's reports may affect load balancing.
func (r *Receiver) mayBalance(c *attribution.Caller) bool {
	return r.o.Observe != nil && c != nil && c.Pod != "" && (c.Authenticated || !r.o.RequireAuthentication)
}

// updateCaller identifies a stream's caller, unless it is already authenticated. See identifyCaller for now.
func (r *Receiver) updateCaller(st *stream, now bool) {
	if st.caller == nil {
		st.caller = r.identifyCaller(st, now)
	} else if !st.caller.Authenticated {
		// The caller may have been authenticated since, as the pod that it claimed to be.
		if c := r.identifyCaller(st, false); c != nil && c.Authenticated && c.Pod == st.caller.Pod {
			st.caller = c
		}
	}
}

// hasTokenOfPod reports whether a stream carries the token of the pod named in its node.id.
func (r *Receiver) hasTokenOfPod(st *stream) bool {
	token := ads.BearerToken(st.ctx)
	return token != "" && r.o.IsTokenOf != nil && r.o.IsTokenOf(st.nodeID, token)
}

// podExists reports whether a pod ("namespace/name") is on this node.
func (r *Receiver) podExists(name string) bool {
	namespace, pod, _ := strings.Cut(name, "/")
	record := r.o.Store.Pod(namespace, pod)
	return record != nil && record.Node == r.o.Node
}
