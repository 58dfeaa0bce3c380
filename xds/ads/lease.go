package ads

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/ejection"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

const (
	leaseNoncePrefix = "lease-"
	// revocationDelay is how long cluster requests may still arrive after the ACK of a revocation. Envoy sends the ACK
	// before its workers have the new runtime.
	revocationDelay = 100 * time.Millisecond
	// runtimeProbeLimit is the runtime key that limits the connections to the bootstrap's readiness listener.
	runtimeProbeLimit = "envoy.resource_limits.listener.ready.connection_limit"
	// runtimeRequestsPerCycle is the runtime key that makes Envoy defer the rest of a burst of requests. The lease lifts
	// this limit, which mTLS sidecars of bootstrap version 5 have. If a cluster arrives while several requests for it
	// are deferred, Envoy's on-demand filter resumes only one of them (verified with 1.40).
	runtimeRequestsPerCycle = "http.max_requests_per_io_cycle"
)

// leaseGrants has the encoded lease for each level. Renewals repeat the body, because an Envoy that has stalled until
// the lease expired would reject a heartbeat.
var leaseGrants = [...]mem.Buffer{
	ejection.None:        encodeGrant(ejection.None, nil),
	ejection.Failed:      encodeGrant(ejection.Failed, nil),
	ejection.Unreachable: encodeGrant(ejection.Unreachable, nil),
}

func encodeGrant(level ejection.Level, additional map[string]float64) mem.Buffer {
	values := map[string]*structpb.Value{
		redirection.RuntimeFallback: structpb.NewNumberValue(0),
		runtimeRequestsPerCycle:     structpb.NewNumberValue(math.MaxUint32),
	}
	for key, value := range level.Runtime() {
		values[key] = structpb.NewNumberValue(value)
	}
	for key, value := range additional {
		values[key] = structpb.NewNumberValue(value)
	}
	runtime := &runtimev3.Runtime{Name: redirection.LeaseResource, Layer: &structpb.Struct{Fields: values}}
	return mem.SliceBuffer(mustMarshal(&discovery.DeltaDiscoveryResponse{Resources: []*discovery.Resource{{
		Name:     redirection.LeaseResource,
		Version:  "1",
		Ttl:      durationpb.New(redirection.LeaseTTL),
		Resource: &anypb.Any{TypeUrl: xds.Runtime.URL(), Value: mustMarshal(runtime)},
	}}}))
}

func mustMarshal(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// lease is the state of a stream's subscription to [redirection.LeaseResource].
type lease struct {
	subscribed bool
	due        bool   // a response must be sent
	responses  int    // number of responses so far
	inFlight   string // nonce of the last response, until the client replies
	repliedAt  time.Time

	failures ejection.Evidence
	level    ejection.Level // of the last grant

	failsProbe bool // see [stream.lacksRouteTable]
}

// next returns the response that is due, if any.
func (l *lease) next(granted bool, values map[string]float64, now time.Time) (table.Response, bool) {
	if !l.due || l.inFlight != "" {
		return table.Response{}, false
	}
	l.responses++
	l.due, l.inFlight = false, leaseNoncePrefix+strconv.Itoa(l.responses)
	r := table.Response{Type: xds.Runtime, Nonce: l.inFlight}
	if granted {
		l.level = l.failures.Level(now)
		r.Resources = mem.BufferSlice{leaseGrants[l.level]}
		if l.failsProbe {
			values = maps.Clone(values)
			put(&values, runtimeProbeLimit, 0)
		}
		if len(values) > 0 {
			r.Resources[0] = encodeGrant(l.level, values)
		}
	} else {
		r.Removed = []string{redirection.LeaseResource}
	}
	return r, true
}

// nextLeaseResponse delays the grant until a reconnected client has requested its clusters. Envoy requests none while a
// cluster waits for endpoints that were lost with the previous agent. Both locks must be held.
func (st *stream) nextLeaseResponse() (table.Response, bool) {
	if st.server.leasing && st.reconnected && !st.types[xds.Cluster].requested {
		return table.Response{}, false
	}
	if l := &st.lease; l.subscribed && l.failsProbe != st.lacksRouteTable() {
		l.failsProbe = !l.failsProbe
		l.due = l.due || st.server.leasing
	}
	return st.lease.next(st.server.leasing, st.server.leaseValues[st.leaseHolder()], time.Now())
}

// lacksRouteTable reports whether the client has yet to accept any version of one of its route tables. Envoy finishes its
// initialization as soon as it rejects one, and would then pass its startup probe and fail all calls. The lease closes
// the readiness listener instead. Because it expires, it cannot keep a pod from starting without an agent. Both locks
// must be held.
func (st *stream) lacksRouteTable() bool {
	rds := &st.types[xds.Route]
	if !rds.requested {
		return !st.reconnected
	}
	for id := range rds.subscribed.Except(rds.acked.ids) {
		if st.server.table.Resolve(xds.Route, id, &st.scopes, true) != nil {
			return true
		}
	}
	return false
}

func isLeaseNonce(nonce string) bool { return strings.HasPrefix(nonce, leaseNoncePrefix) }

// takeLeaseSubscription applies the parts of an RTDS request that name the lease, and removes them from the request.
func (st *stream) takeLeaseSubscription(req *discovery.DeltaDiscoveryRequest) {
	isLease := func(name string) bool { return name == redirection.LeaseResource }
	st.mu.Lock()
	defer st.mu.Unlock()
	if slices.ContainsFunc(req.GetResourceNamesUnsubscribe(), isLease) {
		st.lease.subscribed, st.lease.due = false, false
	}
	if slices.ContainsFunc(req.GetResourceNamesSubscribe(), isLease) {
		st.lease.subscribed, st.lease.due = true, true
	}
	req.ResourceNamesSubscribe = slices.DeleteFunc(req.ResourceNamesSubscribe, isLease)
	delete(req.InitialResourceVersions, redirection.LeaseResource)
}

// receiveLeaseReply handles the ACK or NACK of a lease. It returns true if the request contains nothing else.
func (st *stream) receiveLeaseReply(req *discovery.DeltaDiscoveryRequest) bool {
	if !isLeaseNonce(req.GetResponseNonce()) {
		return false
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	l := &st.lease
	if req.GetResponseNonce() != l.inFlight {
		return false
	}
	l.inFlight, l.repliedAt = "", time.Now()
	if l.due {
		st.wake()
	}
	return len(req.GetResourceNamesSubscribe())+len(req.GetResourceNamesUnsubscribe()) == 0
}

// RenewLeases grants or renews the leases of all sidecars, and grants one to each sidecar that connects before
// [Server.RevokeLeases]. A lease expires after 1.75 seconds. Without a lease, a sidecar requests no clusters for
// redirected calls, and uses their original destination instead. RenewLeases does not wait for clients.
func (s *Server) RenewLeases() { s.setLeasing(true) }

// RevokeLeases revokes all leases. It returns when the sidecars have acknowledged that and have the clusters that they
// requested before, or with the error of ctx.
func (s *Server) RevokeLeases(ctx context.Context) error {
	for streams := s.setLeasing(false); len(streams) > 0; streams = slices.DeleteFunc(streams, (*stream).isReleased) {
		if !notify.Sleep(ctx, revocationDelay/5) {
			return ctx.Err()
		}
	}
	return nil
}

// setLeasing makes the subscribed streams send a renewal or a revocation, and returns them.
func (s *Server) setLeasing(leasing bool) (streams []*stream) {
	s.mu.Lock()
	isDue := leasing || s.leasing
	s.leasing = leasing
	for st := range s.streams {
		st.mu.Lock()
		if st.lease.subscribed && isDue {
			st.lease.due, streams = true, append(streams, st)
		}
		st.mu.Unlock()
	}
	s.mu.Unlock()
	for _, st := range streams {
		st.wake()
	}
	return streams
}

// isReleased reports whether no call of a client whose lease was revoked can be waiting for this server.
func (st *stream) isReleased() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	isIdle := func(t xds.Type) bool { return !st.types[t].inFlight && st.types[t].toSend.IsEmpty() }
	isAcknowledged := !st.lease.due && st.lease.inFlight == "" && time.Since(st.lease.repliedAt) >= revocationDelay
	return st.ended || isAcknowledged && isIdle(xds.Cluster) && isIdle(xds.Endpoint) && st.awaitedCLAs.IsEmpty()
}

// SetLeaseValues replaces the additional runtime values in the lease of a pod's sidecar ("namespace/name"). They expire
// with the lease if the server stops. The caller must not modify the map afterwards, and must eventually set an empty
// map. SetLeaseValues does not wait for the sidecar.
func (s *Server) SetLeaseValues(pod string, values map[string]float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leaseValues == nil {
		s.leaseValues = map[string]map[string]float64{}
	}
	s.leaseValues[pod] = values
	if len(values) == 0 {
		delete(s.leaseValues, pod)
	}
	for st := range s.streams {
		st.mu.Lock()
		if s.leasing && st.lease.subscribed && st.leaseHolder() == pod {
			st.lease.due = true
			st.wake()
		}
		st.mu.Unlock()
	}
}

// leaseHolder returns the client's pod. st.mu must be held.
func (st *stream) leaseHolder() string { return cmp.Or(st.caller.Pod, st.nodeID) }

// ReportConnectionFailure updates the lease of the sidecar with the node ID, which then may eject endpoints. ctx belongs
// to the call in which the sidecar reported the failure; reports from other callers are ignored. It does not wait for
// the sidecar.
func (s *Server) ReportConnectionFailure(ctx context.Context, nodeID string, level ejection.Level) {
	reporter, now := CallerOf(ctx), time.Now()
	s.mu.RLock()
	defer s.mu.RUnlock()
	for st := range s.streams {
		st.mu.Lock()
		if l := &st.lease; l.subscribed && st.nodeID == nodeID && mayReportFor(&reporter, &st.caller) {
			l.failures.Add(level, now)
			if s.leasing && level > l.level {
				l.due = true
				st.wake()
			}
		}
		st.mu.Unlock()
	}
}

// mayReportFor reports whether a caller may change a sidecar's lease. An unauthenticated sidecar is recognized by its
// network namespace, because without its reports it would never eject an endpoint.
func mayReportFor(reporter, sidecar *Caller) bool {
	if sidecar.Pod != "" {
		return reporter.Pod == sidecar.Pod
	}
	return reporter.Network == sidecar.Network
}
