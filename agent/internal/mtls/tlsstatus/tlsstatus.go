// Package tlsstatus serves /tls. It combines the state of several components into the mTLS status of the node's pods.
package tlsstatus

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Sources are the components that the status is read from. Redirection is nil if redirection is disabled.
type Sources struct {
	Store       *kube.Store
	Directory   *nodecache.Directory
	Issuer      *certificates.Issuer
	Strict      *kernel.Strict
	Redirection *kernel.Redirection
	Tunnels     *kernel.TunnelResetter
	Paths       *kernel.Paths
	Calls       *calls.Receiver
	Health      *health.Registry
	Specs       *Specs
	Drops       *Drops
	// HeldPods returns the UIDs of the strict pods that are kept from starting.
	HeldPods func() map[string]bool
	// Clients returns the connected xDS clients.
	Clients func() []ads.Client

	wanted map[string]*nodecache.Pod // by UID; see [withSpecs]
	// dialers caches [Sources.dialersOf] for one query, because a host port can have many callers.
	dialers map[publishedPort][]*nodecache.Pod
}

// State returns the state of the tls component.
func (s Sources) State() health.State {
	if err := s.Issuer.Err(); errors.Is(err, certificates.ErrNoController) {
		return health.Off(health.Disabled, err.Error())
	} else if err != nil {
		return health.Failed(err)
	}
	return health.On("", format.Plural(len(s.Issuer.States()), "sidecar"))
}

// Pods returns a row for each pod on the node that has mTLS or identity ports, is in a strict namespace, or lacks the
// mTLS that its labels ask for, sorted by namespace and name.
func (s Sources) Pods(ctx context.Context) []mtls.PodStatus {
	return withSpecs(ctx, s, labelsTTL, Sources.pods)
}

func (s Sources) pods() []mtls.PodStatus {
	s.dialers = map[publishedPort][]*nodecache.Pod{}
	states := map[string][]certificates.State{}
	for _, l := range s.Issuer.States() {
		states[l.Pod] = append(states[l.Pod], l)
	}
	callers, report, handshakes := s.Strict.PlaintextCallers(), s.Calls.Report(), s.Calls.HandshakeFailures()
	for _, c := range report.Connections { // strict mode also rejects what sidecars pass through in plaintext
		if c.Opened.Total > 0 {
			report.Rows = append(report.Rows, callstats.Row{Caller: c.Caller, Callee: c.Callee, Service: c.Service, Encrypted: c.Encrypted})
		}
	}
	callees, calleesErr := s.Strict.PlaintextCallees()
	unreachable, limitedCallers := s.unreachablePods(), NewCallerCheck(s.Store)
	rows, held, rejected := []mtls.PodStatus{}, s.HeldPods(), rejections(s.Clients())
	for _, r := range s.Store.LocalPods(isRunning) {
		row := mtls.PodStatus{
			Pod: r.String(), Mode: r.TLS.String(), Protected: r.TLS == nodecache.TLSProtected, PlaintextPorts: r.PlaintextPorts,
			PlaintextFrom: []mtls.Plaintext{}, PlaintextTo: []string{}, Problems: []string{}, Steps: []mtls.Step{},
		}
		s.addOwnSteps(&row, r)
		switch {
		case r.TLS != nodecache.TLSDisabled:
			addCertificate(&row, states[row.Pod])
			row.Problems = append(row.Problems, rejected[row.Pod]...)
			if held[r.UID] {
				row.Problems = append(row.Problems, "it stays unready until its sidecar is identified and the node "+
					"enforces strict mode for it; see fingerpost status")
			}
			s.addEnforcement(&row, &r.Pod, len(states[row.Pod]) > 0)
			addHandshakes(&row, handshakes[row.Pod])
			addUnreachable(&row, &r.Pod, unreachable, &report)
			faults := slices.Clone(row.Problems) // strict mode does not make the following problems worse
			pod := s.view(&r.Pod)
			if row.AcceptsTunnels = pod.AcceptsTunnels; pod.AcceptsTunnels {
				row.TunnelPorts, row.AcceptsRawTunnels = TunnelPorts(s.Directory, pod), true
			}
			row.Problems = append(row.Problems, RateLimitGaps(s.Directory, pod)...)
			s.addUnmatched(&row, &r.Pod, limitedCallers)
			s.addCallers(&row, pod, callers)
			s.addCallees(&row, &r.Pod, report.Rows)
			s.addConnections(&row, &r.Pod, callees[r.UID])
			s.addCompleteness(&row, callees[r.UID], calleesErr)
			addRepairs(&row, &r.Pod, faults)
			if r.IsTerminating() {
				row.Steps = slices.DeleteFunc(row.Steps, func(step mtls.Step) bool { return !isAboutOther(step, &r.Pod) })
			}
		case len(row.Steps) > 0:
			step := &row.Steps[0]
			problem := step.Cause + "; " + step.Advice()
			if s.Store.IsStrict(r.Namespace) {
				problem = "the namespace is strict, but " + problem
			}
			row.Problems = append(row.Problems, problem)
		case s.Store.IsStrict(r.Namespace):
			row.Problems = append(row.Problems, "the namespace is strict, but the pod has no sidecar with mTLS, so it accepts and sends plaintext; enable injection and restart it")
		case len(r.IdentityPorts) == 0 && !r.InvalidIdentityPorts:
			continue
		}
		addIdentityPorts(&row, &r.Pod, enforcement{
			blocksPlaintext: !row.Unenforced,
			isConfigured:    len(states[row.Pod]) > 0 && len(rejected[row.Pod]) == 0,
			hasStuckTunnels: s.Tunnels.IsStuck(r.UID),
			servicePorts:    s.serviceOnlyPorts(r.UID),
		})
		rows = append(rows, row)
	}
	slices.SortFunc(rows, func(a, b mtls.PodStatus) int { return strings.Compare(a.Pod, b.Pod) })
	return rows
}

// view returns a pod with its Services, if the directory has it.
func (s Sources) view(p *nodecache.Pod) nodecache.PodView {
	if pod, ok := s.Directory.AnyPodView(p.UID); ok {
		return pod
	}
	return nodecache.PodView{Pod: p}
}

func isRunning(r *kube.Record) bool {
	return r.Reason != podrecord.ReasonSucceeded && r.Reason != podrecord.ReasonFailed && r.Reason != podrecord.ReasonTerminating
}

// addCertificate adds the certificate state of the streams that claim to belong to the pod.
func addCertificate(row *mtls.PodStatus, states []certificates.State) {
	if len(states) == 0 {
		row.Problems = append(row.Problems, "its sidecar is not connected, or the agent has not synced pods, namespaces and policies; see fingerpost status and the log of the fingerpost-envoy container")
	}
	for _, l := range states {
		if l.Expires.After(row.Expires) {
			row.Expires = l.Expires
		}
		switch {
		case l.Err == nil:
		case l.Expires.After(time.Now()):
			row.Problems = append(row.Problems, "failed to renew the certificate: "+l.Err.Error())
		default:
			row.Problems = append(row.Problems, "failed to obtain a certificate: "+l.Err.Error())
		}
	}
}

func addHandshakes(row *mtls.PodStatus, failures map[inbound.Handshake]uint64) {
	for h, n := range failures {
		row.FailedHandshakes = append(row.FailedHandshakes, mtls.Handshakes{Direction: h.Direction, Reason: h.Reason, Count: n})
	}
	slices.SortFunc(row.FailedHandshakes, func(a, b mtls.Handshakes) int { return strings.Compare(a.Direction+a.Reason, b.Direction+b.Reason) })
}

// addEnforcement adds problems with strict mode and redirection in the kernel.
func (s Sources) addEnforcement(row *mtls.PodStatus, pod *nodecache.Pod, isConnected bool) {
	if pod.RequiresTLS() {
		if err := s.Strict.Enforces(pod); err != nil {
			row.Unenforced = true
			row.Problems = append(row.Problems, "plaintext is NOT blocked: "+err.Error())
		}
	} else if reason := s.Health.Get(health.Strict).OffMessage(); reason != "" {
		row.Problems = append(row.Problems, "plaintext callers cannot be detected, and strict mode would not block them: "+reason)
	}
	if isConnected && (s.Redirection == nil || !s.Redirection.RedirectsPod(row.Pod)) {
		row.Problems = append(row.Problems, "its connections are not redirected, so only calls to the sidecar's own address are encrypted; see fingerpost proxies")
	}
}

// findObstacle returns what keeps a caller from using mTLS to a pod's port. A proxied port needs no tunnel.
func findObstacle(caller *nodecache.Pod, pod nodecache.PodView, port uint16, isProxied bool) Obstacle {
	switch {
	case caller.TLS == nodecache.TLSDisabled || caller.HostNetwork:
		return CallerObstacle(caller)
	case isProxied:
		return Obstacle{}
	}
	return cmp.Or(PortObstacle(pod, port), CallerObstacle(caller))
}

// isProxied reports whether sidecars of any version encrypt connections to a pod's port, because it serves gRPC or is an
// identity port. The kernel redirects no other ports that do not accept tunnels.
func (s Sources) isProxied(pod nodecache.PodView, port uint16) bool {
	if s.Redirection == nil {
		return false
	}
	_, isRedirected := s.Redirection.Number(netip.AddrPortFrom(pod.Addr, port))
	return isRedirected && !slices.Contains(resources.TunnelPorts(s.Directory, pod.UID), resources.TunnelPort{Port: port})
}
