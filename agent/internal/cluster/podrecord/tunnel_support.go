package podrecord

import (
	"slices"
	"strconv"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
)

// TunnelSupport is the kinds of tunnels that a sidecar or an agent supports. Each value includes the previous one.
type TunnelSupport uint8

// The values of [TunnelSupport].
const (
	NoTunnels TunnelSupport = iota
	ConnectTunnels
	RawTunnels
)

// supportOf returns the support of a sidecar or agent that is known to have tunnels, given its bootstrap version. An
// unreadable version means CONNECT, which always works.
func supportOf(version string) TunnelSupport {
	if n, err := strconv.Atoi(version); err == nil && bootstrapversion.Of(n).RawTunnels {
		return RawTunnels
	}
	return ConnectTunnels
}

// agentCodes is the support of an agent by its code in a template key. The order is that of the checkpoint's format 8,
// in which the byte means that an agent predates tunnels.
var agentCodes = [...]TunnelSupport{ConnectTunnels, NoTunnels, RawTunnels}

func (f *podFields) agentCode() byte {
	if !f.hasAgentLabel {
		return 0
	}
	return byte(slices.Index(agentCodes[:], f.agentTunnels))
}
