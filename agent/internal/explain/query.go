//go:build linux

package explain

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// A query fetches at most maxReads objects, each within readTimeout.
	maxReads    = 8
	readTimeout = 2 * time.Second
)

// query holds the state of one request. It fetches full objects from the API server, because the store keeps neither a
// pod's conditions nor a Service's selector.
type query struct {
	*Explainer
	ctx       context.Context
	reader    kube.ObjectReader // nil: there is no API server
	readsLeft int
	pods      map[string]*corev1.Pod // by "namespace/name"; nil if the pod was not found
	nodes     nodeStates
}

func (e *Explainer) newQuery(ctx context.Context) *query {
	_ = e.Paths.Observer().Read() // on error, use the previous snapshot
	reader, _ := e.Source.(kube.ObjectReader)
	return &query{Explainer: e, ctx: ctx, reader: reader, readsLeft: maxReads, pods: map[string]*corev1.Pod{}, nodes: e.nodeStates()}
}

// read calls get unless the query's read budget is spent, and reports whether get succeeded.
func (q *query) read(get func(context.Context) error) bool {
	if q.reader == nil || q.readsLeft == 0 {
		return false
	}
	q.readsLeft--
	ctx, cancel := context.WithTimeout(q.ctx, readTimeout)
	defer cancel()
	err := get(ctx)
	if err != nil && !errors.Is(err, kube.ErrNoObject) {
		q.readsLeft = 0 // further reads would probably fail just as slowly
	}
	return err == nil
}

// pod fetches the full pod. It returns nil if the fetch fails or the pod was replaced by one of the same name.
func (q *query) pod(r *kube.Record) *corev1.Pod {
	if pod, done := q.pods[r.String()]; done {
		return pod
	}
	var pod *corev1.Pod
	if !q.read(func(ctx context.Context) (err error) { pod, err = q.reader.Pod(ctx, r.Namespace, r.Name); return err }) || string(pod.UID) != r.UID {
		pod = nil
	}
	q.pods[r.String()] = pod
	return pod
}

// hasChangedSince reports whether the pod started or became ready after t, which makes earlier observations obsolete.
func (q *query) hasChangedSince(r *kube.Record, t time.Time) bool {
	if r.Created.After(t) {
		return true
	}
	pod := q.pod(r)
	return pod != nil && podstatus.RunningSince(pod).After(t)
}

// explainUnready returns why a pod is not ready, including the reason from Kubernetes.
func (q *query) explainUnready(r *kube.Record) problem {
	p := problem{plain(r.Reason), do("make sure that a pod with this service is Ready")}
	if r.State != nodecache.Absent || r.Reason == kube.ReasonSucceeded {
		return p
	}
	if lost := q.nodes.explainLost(r.Node); lost.cause != "" {
		return problem{phrasef("%s: %s", plain(r.Reason), lost.cause), lost.advice}
	}
	if r.NodeNotReady {
		why := phrase("and no agent has confirmed that it is reachable")
		if p := q.Directory.Pod(r.UID); p != nil {
			why = "and other endpoints are ready"
		}
		return problem{phrasef("%s: its node is NotReady, %s", plain(r.Reason), why), do("run fingerpost nodes")}
	}
	if pod := q.pod(r); pod != nil {
		if why := podstatus.ExplainUnready(pod); why.Reason != "" {
			p = problem{phrasef("%s: %s", plain(r.Reason), relayed(why.Reason)), do("%s", about(r.Namespace, why.Advice))}
		}
	}
	return p
}

// podState returns a pod's state for load balancing. An unready pod still receives calls if all its Services set
// publishNotReadyAddresses; published is then true.
func (e *Explainer) podState(r *kube.Record) (state nodecache.PodState, published bool) {
	if p := e.Directory.Pod(r.UID); p != nil && p.Unready {
		return p.State, true
	}
	return r.State, false
}

// explainNotCalled returns why a pod receives no calls for a gRPC service, or the zero problem if it does. An empty
// service matches any. The advice may be empty.
func (q *query) explainNotCalled(r *kube.Record, service string) problem {
	if state, _ := q.podState(r); state == nodecache.Absent {
		return q.explainUnready(r)
	}
	o := q.Directory.Owner(r.Owner)
	pod, ok := q.Directory.PodView(r.UID)
	switch {
	case o == nil || !ok:
		return problem{cause: "the agent is still processing an update of the pod"}
	case pod.Shadowed:
		if other := q.Directory.PodAt(r.Addr); other != nil {
			return problem{cause: phrasef("its IP address is in use by another running pod, %s", other)}
		}
		return problem{cause: "its IP address is in use by another running pod"}
	}
	if _, state, by := pod.ResolveEndpoint(); state == nodecache.Absent && by != nil {
		return problem{cause: phrasef("not marked ready in the EndpointSlice of Service %s", by.Service)}
	}
	services := []string{service}
	if service == "" {
		services = o.CallableServices()
	}
	if slices.ContainsFunc(services, func(s string) bool { return targetOf(o, s, r.UID) != nil }) {
		return problem{}
	}
	return problem{cause: q.explainNotServing(o, &pod, service)}
}

// dialedServices returns the Services through which a pod receives calls, each as "Service NAMESPACE/NAME". A pod with
// no discovered gRPC services still receives these calls, unless the target port is known to serve none.
func (q *query) dialedServices(r *kube.Record) []phrase {
	pod, ok := q.Directory.PodView(r.UID)
	if !ok || pod.Shadowed {
		return nil
	}
	o := q.Directory.Owner(r.Owner)
	var names []phrase
	for _, ep := range pod.Endpoints {
		leads := ep.Service.AnyPort || slices.ContainsFunc(ep.Service.Ports, func(port uint16) bool { return !o.Lacks(&r.Pod, port, "") })
		if leads && ep.State() != nodecache.Absent {
			names = append(names, phrasef("Service %s", ep.Service.Key()))
		}
	}
	return sortedSet(names)
}

// targetOf returns the address at which a pod receives calls for a gRPC service, or nil.
func targetOf(o *nodecache.Owner, service, uid string) *nodecache.Target {
	targets := o.Targets(service)
	if i := slices.IndexFunc(targets, func(t nodecache.Target) bool { return t.Pod.UID == uid }); i >= 0 {
		return &targets[i]
	}
	return nil
}

// explainNotServing returns why an otherwise eligible pod receives no calls for a gRPC service.
func (e *Explainer) explainNotServing(o *nodecache.Owner, pod *nodecache.PodView, service string) phrase {
	without := phrase("found no gRPC services")
	if service != "" {
		without = "did not find " + plain(service)
	}
	switch {
	case !o.Knowledge.IsFinal():
		return "the discovery state of its revision is " + e.describeKnowledge(o)
	case o.Knowledge == nodecache.None:
		return relayed(o.Reason)
	case len(pod.Declared) > 0 && len(pod.DialPorts()) == 0:
		return "its annotation " + plain(annotations.Services) + " does not list it, and replaces discovery"
	case o.Info == nil:
		return "it does not declare the service, and " + relayed(pod.WhyNotCollectable(e.Peering.OnlyNode()))
	}
	if v := o.Info.Variant(pod.Pod); v != nil && v.Pod != "" {
		return "discovery on this pod " + without
	} else if len(o.Info.Variants) > 0 {
		return "the pods of its revision run different images, and discovery on this pod's images " + without
	}
	if len(pod.Declared) > 0 {
		without += ", and the pod does not declare it"
	}
	return "discovery on its revision " + without
}
