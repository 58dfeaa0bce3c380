package calls

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// caller is the pod of a reporting sidecar.
type caller struct {
	pod           string // "namespace/name"; all fields are zero if the pod is not on this node
	namespace     string
	party         callstats.Party // without pod, revision and zone
	authenticated bool
	tlsPod        *nodecache.Pod // nil if the pod does not use mTLS
}

// identifyCaller returns a stream's caller: the authenticated pod, or else the pod named in node.id. It returns nil if
// the pod is unknown but may still appear. If now is set, it decides immediately unless the store is empty.
func (r *Receiver) identifyCaller(st *stream, now bool) *caller {
	identity := ads.CallerOf(st.ctx)
	c := &caller{authenticated: identity.Pod != "" || r.hasTokenOfPod(st)}
	pod := cmp.Or(identity.Pod, st.nodeID)
	namespace, name, err := resources.ParseNodeID(pod)
	var record *kube.Record
	if err == nil {
		record = r.o.Store.RecentPod(namespace, name)
	}
	switch {
	case (!now || r.o.Store.Len() == 0) && (record == nil && err == nil || identity.Pending && !c.authenticated):
		return nil
	case record == nil, !c.authenticated && record.Node != r.o.Node: // that pod cannot be a client of this agent
		return &caller{}
	}
	c.pod, c.namespace, c.party = pod, namespace, partyOf(record.Workload, record.OwnerName)
	if record.TLS != nodecache.TLSDisabled {
		c.tlsPod = &record.Pod
	}
	return c
}

// partyOf returns the workload of the owner with the given display name.
func partyOf(w nodecache.Workload, owner string) callstats.Party {
	return callstats.Party{Namespace: w.Namespace, Workload: format.Workload(w.String(), owner)}
}

// joined identifies the series that a counter's calls are attributed to.
type joined struct {
	row     rowKey
	outcome outcomeKey
	// provisional is set if later calls may be attributed differently once more is known.
	provisional  bool
	statusInBody bool // see [callstats.Row.StatusInBody]
}

// evidence is what the counters of a flush reveal about each other.
type evidence struct {
	answered map[string]bool   // the paths that a server has handled
	owners   map[string]string // by cluster: an owner that it has sent calls to
}

// evidence returns the evidence for joining the counters with the given indexes.
func (f *flush) evidence(missing []int) evidence {
	if len(missing) == 0 {
		return evidence{}
	}
	e := evidence{answered: map[string]bool{}, owners: map[string]string{}}
	for _, i := range missing {
		if t := &f.counters[i].tags; t.isAnswered() {
			e.answered[withoutQuery(t.path)] = true
		}
	}
	for i := range f.counters {
		if t := &f.counters[i].tags; t.owner != "" {
			e.owners[t.cluster] = t.ownerName()
		}
	}
	return e
}

// join attributes a counter to a workload and method. r.mu must not be held.
func (r *Receiver) join(c *caller, t *tags, others evidence) joined {
	j := joined{row: rowKey{caller: c.party.Stable()}, outcome: outcomeOf(t)}
	j.row.service = r.calledService(c.namespace, t.cluster)
	ownerName, encrypted := strings.CutSuffix(t.owner, callstats.EncryptedSuffix)
	j.row.encrypted = encrypted
	owner := r.owners.find(ownerName)
	if owner != nil {
		_, name, _ := strings.Cut(ownerName, "/")
		j.row.callee = partyOf(owner.Workload, owner.Name)
		j.row.callee.Revision = name
	}
	j.provisional = ownerName != "" && owner == nil
	if ownerName == "" && j.row.service != "" {
		j.row.callee, j.provisional = r.owners.behind(j.row.service).workload, true
	} else if ownerName == "" && resources.HasAddress(t.cluster) {
		// The address may be that of a pod which is gone. Earlier calls show whose pod it was.
		if earlier := r.owners.find(others.owners[t.cluster]); earlier != nil {
			j.row.callee = partyOf(earlier.Workload, earlier.Name)
		}
	}
	if t.isHTTP {
		j.row.method = callstats.MethodHTTP
		return j
	}
	path, end := withoutQuery(t.path), t.ending()
	j.statusInBody = end.hasStatusInBody()
	service, method := resources.ParseCallPath(path)
	j.row.method = callstats.MethodOther
	if service == "" {
		return j
	}
	name := service + "/" + method
	if others.answered[path] || r.isKnownMethod(c, service, method, j.row.service, owner) {
		j.row.method = name
		return j
	}
	j.row.method, j.provisional = service+"/"+callstats.MethodOther, true
	return j
}

// isAnswered reports whether a server handled the counter's calls, which proves that the method exists.
// DEADLINE_EXCEEDED proves nothing, because with mTLS it may come from the server's sidecar, which leaves no flag.
func (t *tags) isAnswered() bool {
	if t.isHTTP || t.isOpen || t.owner == "" || t.flags != "" {
		return false
	}
	e := t.ending()
	if e.flags == callstats.RateLimited {
		return false
	}
	if status := e.status(); e.grpcStatus != "" {
		return status != callstats.StatusUnimplemented && status != callstats.StatusDeadlineExceeded
	}
	// In bootstrap version 3, only transcoded calls have an HTTP status and a path, which the transcoder has verified.
	return e.httpStatus == http.StatusOK || !strings.Contains(t.path, "?")
}

// calledService returns the Kubernetes Service (namespace/name) that a cluster's calls dialed.
func (r *Receiver) calledService(namespace, cluster string) string {
	if cluster == "" || r.o.Destination == nil && resources.IsRedirected(cluster) {
		return ""
	}
	s := resources.CalledService(r.o.Directory, r.o.ClusterDomain, namespace, cluster, r.o.Destination)
	if s == (nodecache.Name{}) {
		return ""
	}
	return s.String()
}

// isKnownMethod reports whether a method exists: either this caller has reported a response for it, or reflection lists
// it for the callee, the Service's pods or a provider. Reports from other callers are ignored.
func (r *Receiver) isKnownMethod(c *caller, service, method, called string, owner *kube.Revision) bool {
	r.mu.Lock()
	known := r.state != nil && r.state.methods[callerMethod{c.party.Stable(), service + "/" + method}] > 0
	r.mu.Unlock()
	if known {
		return true
	}
	if owner != nil {
		return hasMethod(r.o.Directory.Owner(owner.Key), service, method)
	}
	if ns, name, ok := strings.Cut(called, "/"); ok {
		if v := r.o.Directory.Service(nodecache.Name{Namespace: ns, Name: name}); v != nil {
			checked := map[nodecache.OwnerKey]bool{}
			for i := range v.Endpoints {
				pod := v.Endpoints[i].Pod.Pod
				if pod == nil || checked[pod.Owner] {
					continue
				}
				checked[pod.Owner] = true
				if hasMethod(r.o.Directory.Owner(pod.Owner), service, method) {
					return true
				}
			}
		}
	}
	return r.o.Providers != nil && slices.ContainsFunc(r.o.Providers(c.namespace, service), func(o *nodecache.Owner) bool { return hasMethod(o, service, method) })
}

// hasMethod reports whether reflection lists the method for an owner, which may be nil.
func hasMethod(o *nodecache.Owner, service, method string) bool {
	if o == nil {
		return false
	}
	for p := range o.AllPorts() {
		for _, s := range p.Services {
			if s.Name == service && slices.Contains(s.Methods, method) {
				return true
			}
		}
	}
	return false
}

// outcomeOf returns the outcome of a counter's calls.
func outcomeOf(t *tags) outcomeKey {
	e := t.ending()
	return outcomeKey{e.status(), e.flags}
}

// reason returns why the sidecar responded instead of the server. transportError is Envoy's text, and may be empty.
func (k *outcomeKey) reason(transportError string) callstats.Reason {
	switch k.status {
	case callstats.StatusOK: // a flag can only say that a hedged attempt was not started
		return callstats.Reason{}
	case callstats.StatusDeadlineExceeded:
		return callstats.Reason{Code: callstats.ReasonDeadlineExceeded} // regardless of who ended the call
	}
	code := callstats.ReasonOf(k.flags)
	detail := strings.ToLower(strings.TrimSpace(transportError[strings.LastIndexByte(transportError, ':')+1:]))
	switch {
	case code == "":
		return callstats.Reason{}
	case code == callstats.ReasonConnectionFailed && detail == "connection refused": // Envoy logs no error number
		return callstats.Reason{Code: callstats.ReasonConnectionRefused}
	}
	return callstats.Reason{Code: code, Detail: sanitize(detail)}
}

// ownerIndex looks up owners by "namespace/name", the form that sidecars report.
type ownerIndex struct {
	store     *kube.Store
	directory *nodecache.Directory

	// mu guards the cache below.
	mu       sync.Mutex
	services map[string]behindService
}

// ownersAge is how long lookups of Services are cached.
const ownersAge = time.Second

// find returns the owner for a tag, or nil if it is unknown.
func (x *ownerIndex) find(tag string) *kube.Revision {
	namespace, name, _ := strings.Cut(tag, "/")
	return x.store.Revision(namespace, name)
}

func (x *ownerIndex) clearCache() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.services = nil
}
