package calls

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// maxText is the maximum length in bytes of each string in a recorded call.
const maxText = 512

// addSingleCalls passes access log entries to the load balancer. It records the failed calls, and the other calls only
// during a tap, so that samples do not evict failures.
func (r *Receiver) addSingleCalls(st *stream, entries []*accesslog.HTTPAccessLogEntry) {
	if len(entries) == 0 {
		return
	}
	if !r.mayBalance(st.caller) {
		r.updateCaller(st, false)
	}
	c := cmp.Or(st.caller, &caller{}) // nil if its pod is not known yet
	r.reportUnserved(c, entries)
	r.mu.Lock()
	_, tapped := r.taps[c.pod]
	r.mu.Unlock()
	balanced := make([]balance.Call, 0, len(entries))
	mayBalance := r.mayBalance(c)
	for _, e := range entries {
		sampled, isFallback := isSample(e), r.resolveFallback(e.GetCommonProperties())
		if tapped || !sampled {
			r.record(c, e)
		}
		if !mayBalance || isFallback {
			continue
		}
		if call, ok := balancerCall(e, sampled); ok {
			call.Tapped = tapped
			r.excuseRateLimit(c, e, &call)
			balanced = append(append(balanced, call), r.hiddenAttempts(e.GetCommonProperties(), &call)...)
		}
	}
	if mayBalance {
		r.o.Observe(c.pod, balanced...)
	}
}

// isRestarted reports whether an entry is for a call that Envoy starts again, and will log again. Envoy 1.37 does so when
// an on-demand cluster arrives.
func isRestarted(e *accesslog.HTTPAccessLogEntry) bool {
	return e.GetResponse().GetResponseCodeDetails() == "internal_redirect"
}

// record adds a call to the recent calls, and passes it to Options.Failed if it failed.
func (r *Receiver) record(c *caller, e *accesslog.HTTPAccessLogEntry) {
	f, late := r.newCall(c, e)
	r.mu.Lock()
	f.ID = r.recent.add(f.Call)
	if r.state != nil && late != (lateKey{}) {
		r.state.noteLate(c.pod, late, time.Now())
	}
	r.mu.Unlock()
	if r.o.Failed != nil && f.Failed() {
		r.o.Failed(f)
	}
}

// newCall converts an access log entry and resolves its caller and callee. late is set if the call exceeded its
// deadline but the sidecar's counters show another status, or if a route failed it.
func (r *Receiver) newCall(c *caller, e *accesslog.HTTPAccessLogEntry) (f *Failure, late lateKey) {
	common, request := e.GetCommonProperties(), e.GetRequest()
	f = &Failure{Authenticated: c.authenticated}
	f.Time, f.Seconds = timesOf(common, time.Now())
	f.Caller = c.party
	_, f.Caller.Pod, _ = strings.Cut(c.pod, "/")
	f.Authority, f.Cluster = sanitize(request.GetAuthority()), sanitize(resources.ClusterLabel(common.GetUpstreamCluster()))
	f.Service = r.calledService(c.namespace, common.GetUpstreamCluster())
	f.Attempts = int(common.GetUpstreamRequestAttemptCount())
	r.setCallee(f, common)

	path, end := withoutQuery(request.GetPath()), endingOf(e) // the query string may contain secrets
	f.Method, f.Status = sanitize(strings.TrimPrefix(path, "/")), end.status()
	if end.protocol == plainHTTP {
		f.Method = sanitize(request.GetRequestMethod().String() + " " + path)
	} else {
		f.Deadline = timeoutOf(request).Seconds()
	}
	if end.grpcStatus != "" {
		f.Message = grpcMessage(e.GetResponse())
	}
	if hasPassedDeadline(&f.Call, end.flags) {
		owner := ""
		if f.Callee.Revision != "" {
			owner = f.Callee.Namespace + "/" + f.Callee.Revision
		}
		late = lateKeyOf(path, common.GetUpstreamCluster(), f.Status, owner)
		f.Status = callstats.StatusDeadlineExceeded
	}
	f.SetReason((&outcomeKey{f.Status, end.flags}).reason(common.GetUpstreamTransportFailureReason()))
	if f.Callee.Pod == "" && f.Service != "" {
		behind := r.owners.behind(f.Service)
		f.Callee = behind.workload
		if behind.unready && callstats.IsFailure(f.Status) {
			f.SetReason(callstats.NoEndpoint(f.Service))
		}
	}
	if how := (outcomeKey{f.Status, end.flags}); how.mayBeRouteFailure(common.GetUpstreamCluster()) {
		late = r.attributeRouteFailure(c, e, f)
	}
	return f, late
}

// timesOf returns a call's start and duration. The call never ends after now. Otherwise it would not expire, and would
// be listed as newer than the calls of all other pods.
func timesOf(common *accesslog.AccessLogCommon, now time.Time) (start time.Time, seconds float64) {
	const maxDuration = 10 * 365 * 24 * time.Hour
	duration := min(max(common.GetDuration().AsDuration(), 0), maxDuration)
	start, latest := common.GetStartTime().AsTime(), now.Add(-duration)
	if start.After(latest) || start.Before(now.Add(-maxDuration)) {
		start = latest
	}
	return start, duration.Seconds()
}

// grpcMessage returns a call's status message. In a trailers-only response, it is in the headers.
func grpcMessage(response *accesslog.HTTPResponseProperties) string {
	from := response.GetResponseTrailers()
	if from["grpc-status"] == "" {
		from = response.GetResponseHeaders()
	}
	message := from["grpc-message"]
	if decoded, err := url.PathUnescape(message); err == nil { // it is percent-encoded (gRPC over HTTP/2, "Status-Message")
		message = decoded
	}
	return sanitize(message)
}

// setCallee finds the pod behind the endpoint of a call.
func (r *Receiver) setCallee(f *Failure, common *accesslog.AccessLogCommon) {
	address := common.GetUpstreamRemoteAddress().GetSocketAddress()
	ip, err := netip.ParseAddr(address.GetAddress())
	if err != nil {
		return // no endpoint was chosen, or the agent responded through unknown.sock
	}
	f.Address = net.JoinHostPort(ip.Unmap().String(), strconv.Itoa(int(address.GetPortValue())))
	if pod := r.o.Store.At(ip.Unmap()); pod != nil {
		f.Callee, f.Owner = partyOf(pod.Workload, pod.OwnerName), pod.Owner
		f.Callee.Pod, f.Callee.Zone = pod.Name, pod.Zone
		_, f.Callee.Revision, _ = strings.Cut(pod.OwnerName, "/")
	}
}

// hasPassedDeadline reports whether a call ended because its deadline passed. Whichever notices first ends the call:
// the caller or the server.
func hasPassedDeadline(f *callstats.Call, flags string) bool {
	// The caller's clock starts before the sidecar's: by a few milliseconds, or much more on a busy node.
	tolerance := max(0.005, min(f.Deadline/4, 0.5))
	k := outcomeKey{f.Status, flags}
	return f.Deadline > 0 && f.Seconds >= f.Deadline-tolerance && k.mayBeDeadline()
}

// timeoutOf returns the timeout of a gRPC or Connect call, or 0 if it has none.
func timeoutOf(request *accesslog.HTTPRequestProperties) time.Duration {
	if protocolOf(request) == connectCall {
		return parseTimeout(request.GetRequestHeaders()["connect-timeout-ms"] + "m")
	}
	return parseTimeout(request.GetRequestHeaders()["grpc-timeout"])
}

// parseTimeout parses the grpc-timeout header (gRPC over HTTP/2, "Timeout"). It returns 0 if the header is missing or
// invalid.
func parseTimeout(header string) time.Duration {
	units := map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond}
	const maxDigits = 8
	if len(header) < 2 || len(header) > maxDigits+1 {
		return 0
	}
	n, err := strconv.ParseUint(header[:len(header)-1], 10, 32)
	if err != nil {
		return 0
	}
	unit := units[header[len(header)-1]]
	if unit > 0 && time.Duration(n) > time.Duration(1<<63-1)/unit {
		return 0
	}
	return time.Duration(n) * unit
}

// flagsOf formats an access log entry's response flags as they appear in counter tags.
func flagsOf(set *accesslog.ResponseFlags) string {
	if set == nil {
		return ""
	}
	m := set.ProtoReflect()
	fields := m.Descriptor().Fields()
	var names []string
	for _, f := range callstats.Flags {
		if d := fields.ByName(protoreflect.Name(f.Field)); d != nil && m.Has(d) {
			names = append(names, f.Name)
		}
	}
	return strings.Join(names, ",")
}

// sanitize truncates a string from a client and replaces terminal control characters. It returns a copy, because a
// substring would keep the client's whole string in memory.
func sanitize(s string) string {
	if len(s) > maxText {
		s = s[:maxText] + "…"
	}
	return strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) {
			return ' '
		}
		return c
	}, strings.ToValidUTF8(strings.Clone(s), "?"))
}

// maxCalls limits the recorded calls in total, and maxPodCalls per pod.
const maxCalls, maxPodCalls = 4 << 10, 512

// recentCalls holds the most recent individual calls, by calling pod. Receiver.mu guards it.
type recentCalls struct {
	last    uint64 // the last assigned ID
	byPod   map[string][]callstats.Call
	number  int
	dropped time.Time // the latest end time of any call evicted because of a limit
}

// add records a call and returns its ID. At the per-pod limit it evicts that pod's oldest call; at the total limit, the
// oldest call of the pod with the most.
func (c *recentCalls) add(call callstats.Call) uint64 {
	c.last++
	call.ID = c.last
	if c.byPod == nil {
		c.byPod = map[string][]callstats.Call{}
	}
	pod := call.Caller.Namespace + "/" + call.Caller.Pod
	if len(c.byPod[pod]) >= maxPodCalls {
		c.drop(pod)
	} else if c.number >= maxCalls {
		largest := pod
		for other, calls := range c.byPod {
			if len(calls) > len(c.byPod[largest]) {
				largest = other
			}
		}
		c.drop(largest)
	}
	c.byPod[pod] = append(c.byPod[pod], call)
	c.number++
	return call.ID
}

func (c *recentCalls) drop(pod string) {
	calls := c.byPod[pod]
	if end := calls[0].End(); end.After(c.dropped) {
		c.dropped = end
	}
	c.remove(pod, 1)
}

// remove removes the first n calls of a pod.
func (c *recentCalls) remove(pod string, n int) {
	clear(c.byPod[pod][:n]) // let their strings be garbage collected
	c.number -= n
	if c.byPod[pod] = c.byPod[pod][n:]; len(c.byPod[pod]) == 0 {
		delete(c.byPod, pod)
	}
}

func (c *recentCalls) removeOld(now time.Time) {
	for pod, calls := range c.byPod {
		old := 0
		for old < len(calls) && now.Sub(calls[old].End()) > callstats.MaxAge {
			old++
		}
		c.remove(pod, old)
	}
}

// Recent returns the recorded calls that ended within the duration, oldest first. complete is false if calls from that
// period were evicted.
func (r *Receiver) Recent(within time.Duration) (recent []callstats.Call, complete bool) {
	from := time.Now().Add(-within)
	r.mu.Lock()
	for _, calls := range r.recent.byPod {
		for i := range calls {
			if calls[i].End().After(from) {
				recent = append(recent, calls[i])
			}
		}
	}
	complete = !r.recent.dropped.After(from)
	r.mu.Unlock()
	return callstats.SortByEnd(recent), complete
}

// podExists reports whether a pod ("namespace/name") is on this node.
func (r *Receiver) podExists(name string) bool {
	namespace, pod, _ := strings.Cut(name, "/")
	record := r.o.Store.Pod(namespace, pod)
	return record != nil && record.Node == r.o.Node
}
