package handover

import (
	"context"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// revokeTimeout limits the wait for sidecars to acknowledge a revocation. Their leases have expired by then.
const revokeTimeout = redirection.LeaseTTL + 250*time.Millisecond

// grantLeases renews the sidecars' leases whenever the agent can serve them. The returned function revokes the leases,
// and must be called while the agent still serves.
func (h *Handover) grantLeases() (revoke func()) {
	stop := make(chan struct{})
	h.group.Go(func() error {
		tick := time.Tick(redirection.LeaseInterval)
		for {
			renew := tick
			canLease, changed := h.servers.CanLease()
			if canLease {
				h.servers.Streams.RenewLeases()
			} else {
				renew = nil
				h.revokeLeases()
			}
			select {
			case <-renew:
			case <-changed:
			case <-stop:
				return nil
			}
		}
	})
	return func() {
		stop <- struct{}{}
		h.revokeLeases()
	}
}

func (h *Handover) revokeLeases() {
	ctx, cancel := context.WithTimeout(context.Background(), revokeTimeout)
	defer cancel()
	h.servers.BeforeRevoking()
	if h.servers.Streams.RevokeLeases(ctx) != nil {
		h.o.Logger.Info("some sidecars did not acknowledge the revocation of their lease", "timeout", revokeTimeout)
	}
}
