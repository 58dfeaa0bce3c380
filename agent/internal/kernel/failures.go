package kernel

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Failure is a feature that does not work, with the pods of this node that it affects.
type Failure struct {
	health.Failure
	Pods []AffectedPod
}

// AffectedPod is a pod for which a feature does not work.
type AffectedPod struct {
	*nodecache.Pod
	Detail string // pod-specific cause; may be empty
}

// Features finds the features that are enabled on this node but do not work. It is safe for concurrent use.
type Features struct {
	Node          string
	Store         *kube.Store
	Authenticator *Authenticator
	Redirection   *Redirection // nil: disabled
	Strict        *Strict
	Tunnels       *TunnelResetter
	Bypasses      *BypassMonitor // nil: redirection is disabled
	// Rejected returns the clients that were recently rejected as unauthenticated. It may be nil.
	Rejected func() []ads.Client
	// IdentityEnabled and RedirectEnabled reflect the configuration, not whether the features work.
	IdentityEnabled, RedirectEnabled bool
	// Origins is nil if redirection or xDS over TLS is disabled.
	Origins *Origins
}

const (
	fixKernel = "run the node on a kernel that docs/reference/compatibility.md lists, or report the message if it already does; " +
		"if a seccomp profile blocks the bpf system call, set agent.seccompProfile=Unconfined in the Helm values"
	fixCapabilities = "grant the agent the capabilities BPF and NET_ADMIN, as the Helm chart does"
	fixCgroup       = "correct or remove --redirect-cgroup if it is set; otherwise run the node with cgroup v2, and " +
		"mount the host's /sys/fs/cgroup into the agent's container"
	fixBPFFS = "put --redirect-dir on a writable bpf file system; the chart's init container mount-bpffs mounts one, " +
		"so check its log"
)

// redirectFixes maps each redirection failure reason to its suggested fix.
var redirectFixes = map[redirect.Reason]string{
	redirect.NoCgroup2:     fixCgroup,
	redirect.AttachPoint:   fixCgroup,
	redirect.NoBPFFS:       fixBPFFS,
	redirect.ReadOnlyBPFFS: fixBPFFS,
	redirect.Capability:    fixCapabilities,
	redirect.Kernel:        fixKernel,
	redirect.Exclusive:     "upgrade the network plugin to a version that attaches its programs with BPF_F_ALLOW_MULTI",
	redirect.Garbage:       "remove the pin directory from the node's bpf file system and restart the agent",
	redirect.Denied:        "with SELinux, set agent.seLinuxType=spc_t in the Helm values; otherwise check the file modes",
	redirect.Busy:          "stop the other agent on the node, or give each agent its own --redirect-dir",
}

// Failures returns the current failures, causes first. clients are the connected xDS clients.
func (f *Features) Failures(clients []ads.Client) []Failure {
	var rejected []ads.Client
	if f.Rejected != nil {
		rejected = f.Rejected()
	}
	sidecars := f.sidecars(slices.Concat(clients, rejected))
	failures := slices.Concat(f.identityFailures(sidecars), f.rejectionFailures(clients, rejected))
	switch {
	case f.Redirection != nil:
		// The cause on the node comes first: without its capabilities, for example, no sidecar is identified either.
		failures = append(f.redirectFailures(sidecars), failures...)
	case f.RedirectEnabled:
		failures = append(failures, newFailure(health.Redirect, "identity-disabled", "caller identity is required but disabled",
			"remove --identity=false, or set identity.enabled=true in the Helm values", sidecars))
	}
	return slices.Concat(failures, f.Strict.failures(), f.Tunnels.failures(), f.Bypasses.failures())
}

func newFailure(feature health.Feature, reason, message, fix string, pods []AffectedPod) Failure {
	return Failure{health.Failure{Feature: feature, Reason: reason, Message: message, Fix: fix}, pods}
}

// sidecars returns the local pods whose sidecars expect redirected connections. Detail explains why a sidecar is
// unidentified, and is empty for an identified sidecar.
func (f *Features) sidecars(clients []ads.Client) []AffectedPod {
	byUID := map[string]AffectedPod{}
	for _, c := range clients {
		client, err := resources.ParseClient(c.Node)
		if err != nil || !client.Redirect {
			continue
		}
		pod := f.Store.Pod(client.Namespace, client.Pod)
		if pod == nil || pod.Node != f.Node || pod.HostNetwork || isTerminating(pod) {
			continue
		}
		// A client that merely claims to be the pod does not count against its identified sidecar.
		if c.Identity.Pod != "" {
			byUID[pod.UID] = AffectedPod{Pod: &pod.Pod}
		} else if _, ok := byUID[pod.UID]; !ok {
			byUID[pod.UID] = AffectedPod{Pod: &pod.Pod, Detail: c.Identity.Reason}
		}
	}
	return slices.Collect(maps.Values(byUID))
}

// identityFailures reports a node-wide identity failure or, if there is none, the unidentified sidecars.
func (f *Features) identityFailures(sidecars []AffectedPod) []Failure {
	if !f.IdentityEnabled {
		return nil
	}
	if reason := f.Authenticator.OffReason(); reason != "" {
		return []Failure{newFailure(health.Identity, "unavailable", reason,
			"grant the agent the capability NET_ADMIN and the host's network, as the Helm chart does", sidecars)}
	}
	unidentified := slices.DeleteFunc(slices.Clone(sidecars), func(pod AffectedPod) bool { return pod.Detail == "" })
	if len(unidentified) == 0 {
		return nil
	}
	return []Failure{newFailure(health.Identity, "sidecar-not-identified",
		"sidecars are not identified, so their pods' connections cannot be redirected (methods: "+
			f.Authenticator.current.Load().methods.Methods()+")",
		"the agent's log shows each sidecar's reason; without a host route per pod, the cgroup method "+
			"must work, or the pods need the annotation fingerpost.dev/agent-connection: tls", unidentified)}
}

// rejectionFailures reports the rejected clients that identityFailures does not cover.
func (f *Features) rejectionFailures(connected, rejected []ads.Client) []Failure {
	var pods []AffectedPod
	for _, c := range rejected {
		client, err := resources.ParseClient(c.Node)
		if err != nil || client.Redirect {
			continue
		}
		pod := f.Store.Pod(client.Namespace, client.Pod)
		isServed := slices.ContainsFunc(connected, func(other ads.Client) bool { return other.Identity.Pod == c.Pod })
		if pod != nil && pod.Node == f.Node && !isTerminating(pod) && !isServed {
			pods = append(pods, AffectedPod{Pod: &pod.Pod, Detail: c.Identity.Reason})
		}
	}
	if len(pods) == 0 || f.Authenticator.OffReason() != "" {
		return nil
	}
	slices.SortFunc(pods, func(a, b AffectedPod) int { return cmp.Compare(a.UID, b.UID) })
	return []Failure{newFailure(health.Identity, "client-rejected", "the agent rejects clients whose pod it cannot authenticate",
		"give the pods the annotation fingerpost.dev/agent-connection: tls, or trust their node.id with "+
			"agent.env.FINGERPOST_REQUIRE_IDENTITY=false in the Helm values", pods)}
}

// redirectFailures reports a node-wide redirection failure or, if there is none, the identified sidecars whose pods are
// not redirected.
func (f *Features) redirectFailures(sidecars []AffectedPod) []Failure {
	r, err := f.Redirection, f.Redirection.failure()
	originErr := f.Origins.failure()
	var missed []AffectedPod
	for _, pod := range sidecars {
		if pod.Detail == "" && (err != nil || !r.redirects(pod.Pod)) {
			missed = append(missed, pod)
		}
	}
	switch {
	case err != nil:
		reason := cmp.Or(redirect.ReasonOf(err), redirect.Kernel)
		return []Failure{newFailure(health.Redirect, string(reason), err.Error(), redirectFixes[reason], missed)}
	case r.DisabledReason() != "": // this agent is starting, or another agent redirects
	case originErr != nil:
		return []Failure{newFailure(health.Redirect, "tls-clients",
			"pods that use xDS over TLS are not redirected: "+originErr.Error(), fixKernel, missed)}
	case len(missed) > 0:
		return []Failure{newFailure(health.Redirect, "sidecar-not-redirected",
			"the kernel does not redirect the connections of some identified sidecars",
			"check the agent's log; sandboxed pods (gVisor, Kata) cannot be redirected", missed)}
	}
	return nil
}

// failures reports why local strict pods are unprotected. A node without strict pods has no failures.
func (s *Strict) failures() (failures []Failure) {
	var pods, onHost []AffectedPod
	for _, r := range s.o.Store.LocalPods(isStrict) {
		if r.HostNetwork {
			onHost = append(onHost, AffectedPod{Pod: &r.Pod})
		} else {
			pods = append(pods, AffectedPod{Pod: &r.Pod})
		}
	}
	if len(onHost) > 0 {
		failures = append(failures, newFailure(health.Strict, "host-network",
			"strict pods use the host network, where plaintext cannot be blocked", "remove hostNetwork from these pods", onHost))
	}
	if len(pods) == 0 {
		return failures
	}
	s.mu.Lock()
	err := s.err
	if err == nil && s.filter != nil {
		err = s.filter.Check()
	}
	s.mu.Unlock()
	switch {
	case err == nil, errors.Is(err, errStarting), errors.Is(err, errAnotherAgent):
	case errors.Is(err, errNeedsRedirect):
		failures = append(failures, newFailure(health.Strict, "needs-redirect", err.Error(),
			"enable or repair redirection (redirect.enabled=true in the Helm values), "+
				"or make the pods permissive and enforce no AuthorizationPolicy for them", pods))
	default:
		failures = append(failures, newFailure(health.Strict, string(redirect.Kernel), err.Error(), fixKernel, pods))
	}
	return failures
}

// isStrict reports whether a pod is strict, at least for inbound connections, and has not exited.
func isStrict(r *kube.Record) bool { return r.RequiresTLS() && !hasExited(r) }

func hasExited(r *kube.Record) bool { return podrecord.HasFinished(&r.Pod) }

func isTerminating(r *kube.Record) bool {
	return r.State == nodecache.Draining || r.Reason == kube.ReasonTerminating
}
