package kernel

import "github.com/fingerpost/fingerpost/bpf/redirect"

// PodSockets is the interface that tests fake.
type PodSockets = podSockets

// NewResetterOf returns a resetter that uses fake sockets.
func NewResetterOf(o Options, sockets PodSockets) *Resetter {
	return newResetter(o, &Paths{}, func() (podSockets, error) { return sockets, nil })
}

// SetRedirector injects a redirector into a Redirection that is not running.
func (r *Redirection) SetRedirector(redirector *redirect.Redirector) {
	r.redirector, r.numbers, r.offReason = redirector, redirector, ""
}

// ForgetDeletedPods runs the periodic cleanup of redirected pods.
func (r *Redirection) ForgetDeletedPods() error { return r.forgetDeletedPods() }

// KnownPorts returns the ports of a pod that a search tries.
var KnownPorts = knownPorts
