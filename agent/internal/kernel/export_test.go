package kernel

import (
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/health"
)

// PodSockets are what tests replace.
type PodSockets = podSockets

// NewResetterOf returns a resetter of other sockets than the kernel's.
func NewResetterOf(o Options, sockets PodSockets) *Resetter {
	return newResetter(o, &Paths{}, sockets, health.OK)
}

// SetRedirector gives a redirection that does not run its programs.
func (r *Redirection) SetRedirector(redirector *redirect.Redirector) {
	r.redirector, r.offReason = redirector, ""
}
