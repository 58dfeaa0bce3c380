//go:build linux

package outages

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/kernel/attempts"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// minSeries is the time between the first and the last failure from which a client keeps trying. gRPC's fourth
	// attempt comes after 4.3 to 6 seconds.
	minSeries = 4 * time.Second
	// minSilence is the time without a failure after which a client has stopped trying, unless it backs off.
	minSilence = time.Minute
	// backoffGrowth bounds a gRPC client's next pause: 1.6 times the last one, and 20% of jitter in both.
	backoffGrowth = 2.5
)

// symptom describes a reason for people.
type symptom struct {
	counter string // the key in [callstats.ConnectionCounts.Failed]; empty if the sidecar counts the connection
	text    string // follows "connections to DESTINATION"
	remedy  string // unless the cause has one
}

const useServersProtocol = "dial the server's gRPC port, and use TLS in the client exactly if the server does"

var symptoms = map[attempts.Reason]symptom{
	attempts.NoReadyPod: {callstats.ConnectionNoReadyPod, "are refused", "make sure that a pod is Ready"},
	attempts.NoSidecar: {
		callstats.ConnectionNoSidecar, "are refused, because the pod is in strict mode and its sidecar is not listening",
		"check the log and the restart count of the pod's sidecar container",
	},
	attempts.UnsupportedSocket: {
		callstats.ConnectionUnsupportedSocket,
		"are refused, because the pod is in strict mode and its socket is bound to a device or cannot use IPv4",
		"do not set SO_BINDTODEVICE or IPV6_V6ONLY on the socket, or make the pod permissive",
	},
	attempts.Rejected: {
		callstats.ConnectionRejected, "are refused",
		"make sure that the server listens on 0.0.0.0, and on the Service's targetPort",
	},
	attempts.Unanswered: {
		callstats.ConnectionUnanswered, "are not established",
		"check that the server is up, and that NetworkPolicies and firewalls allow the port",
	},
	attempts.ClosedEarly: {
		callstats.ConnectionClosedEarly, "are closed without a response to the client's handshake",
		useServersProtocol + "; otherwise see the server's log",
	},
	attempts.TunnelClosed: {"", "fail in the mTLS tunnel", ""},
	attempts.NotTLS: {
		callstats.ConnectionNotTLS, "fail, because the client uses TLS and the server responds in plaintext",
		"use plaintext credentials in the client, or make the server listen with TLS",
	},
	attempts.NotHTTP2: {
		callstats.ConnectionNotHTTP2, "fail, because the client uses plaintext HTTP/2 and the server another protocol",
		useServersProtocol,
	},
}

// flowStates has what the last scan knew about the failed flows. It is nil unless that scan could read them.
type flowStates map[attempts.Flow]flowState

type flowState struct {
	count     uint64
	endpoints []string  // of the destination
	changedAt time.Time // when it last got other endpoints
}

// findConnections counts the new failed connections, and returns the flows that keep failing.
func (m *Monitor) findConnections(now time.Time) (findings []finding) {
	flows, ok := m.o.Redirection.FailedFlows()
	before := m.flows
	m.flows = nil
	if !ok {
		return nil
	}
	m.flows = flowStates{}
	for i := range flows {
		f := &flows[i]
		state, isKnown := before[f.Flow]
		if before == nil {
			state.count = f.Count // the previous agent may have counted them
		}
		if f.Pod == nil {
			m.flows[f.Flow] = state
			continue
		}
		row := m.o.Calls.ConnectionKey(f.Pod, f.Dialed)
		if counter := symptoms[f.Reason].counter; counter != "" && f.Count > state.count {
			m.o.Calls.CountFailedConnections(row, counter, f.Count-state.count)
		}
		state.count = f.Count
		if !f.Since.IsZero() {
			endpoints := m.o.Explainer.ReadyEndpoints(f.Pod.Namespace, f.Dialed)
			if isKnown && len(endpoints) > 0 && !slices.Equal(endpoints, state.endpoints) {
				state.changedAt = now.Add(-scanInterval)
			}
			state.endpoints = endpoints
		}
		m.flows[f.Flow] = state
		if keepsFailing(&f.Failure, now) && !f.IsEnding && !m.mayBeRepaired(f, state, row.Service != "") {
			findings = append(findings, m.newConnectionFinding(f, row))
		}
	}
	return findings
}

// keepsFailing reports whether a client has tried for a while without any success, and can be expected to try again.
func keepsFailing(f *attempts.Failure, now time.Time) bool {
	if f.Since.IsZero() || f.Last.Sub(f.Since) < minSeries || now.Sub(f.Since) < patience {
		return false
	}
	return now.Sub(f.Last) < max(minSilence, time.Duration(backoffGrowth*float64(f.LongestPause)))
}

// mayBeRepaired reports whether the next attempt can succeed, or is not expected to: a client waits up to two minutes
// before it notices a repair, or that a pod has been replaced.
func (m *Monitor) mayBeRepaired(f *kernel.FailedFlow, state flowState, isService bool) bool {
	hasEndpoints := len(state.endpoints) > 0
	switch {
	case f.Reason == attempts.NoSidecar:
		return slices.ContainsFunc(m.o.Clients(), func(c ads.Client) bool {
			client, err := resources.ParseClient(c.Node)
			return err == nil && client.Redirect && c.Identity.Pod == f.Pod.String() && c.Connected.After(f.Last)
		})
	case f.IsToDeletedService:
		return false
	case !isService && !m.isReadyPod(f):
		return true
	case f.Reason == attempts.NoReadyPod && hasEndpoints:
		return true
	}
	return state.changedAt.After(f.Last)
}

func (m *Monitor) isReadyPod(f *kernel.FailedFlow) bool {
	pod := m.o.Explainer.Store.At(f.Dialed.Addr())
	return pod != nil && pod.State == nodecache.Serving && !pod.HostNetwork && pod.Created.Before(f.Last)
}

func (m *Monitor) newConnectionFinding(f *kernel.FailedFlow, row callstats.ConnectionKey) finding {
	s := symptoms[f.Reason]
	destination := "Service " + row.Service
	if row.Service == "" {
		destination = f.Dialed.Addr().String()
	}
	p := diagnosis.ConnectionsFailing.Raise("connections to port %d of %s %s", f.Dialed.Port(), destination, s.text).
		To(row.Service).Advising(s.remedy)
	if f.IsToDeletedService {
		p.Detail += ": this was the ClusterIP of a Service that has been deleted"
		p = p.Advising("recreate the Service, or correct the client's target; restart a client that keeps the old address")
	}
	found := finding{
		findingKey: findingKey{workloads.SubjectOf(f.Pod), fmt.Sprint(f.Dialed, f.Reason, f.UsesTLS)},
		pod:        f.Pod,
		needsCause: f.Reason == attempts.TunnelClosed, // the sidecar's counts say the rest
		raise:      func(explain.Cause) diagnosis.Problem { return p },
		row:        row,
	}
	isOwnCause := f.Reason == attempts.NoSidecar || f.Reason == attempts.UnsupportedSocket || f.Reason == attempts.NotTLS
	if !isOwnCause && !f.IsToDeletedService {
		found.explain = func(ctx context.Context) explain.Cause {
			return m.o.Explainer.ConnectionCause(ctx, f.Pod.String(), &f.Failure)
		}
	}
	return found
}
