//go:build linux

package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// recollectTimeout is how long a request waits for rediscovery.
const recollectTimeout = 30 * time.Second

func init() { handle(adminapi.Recollect, (*Agent).serveRecollect) }

// serveRecollect immediately rediscovers the owners that match the form value "owner".
func (a *Agent) serveRecollect(r *http.Request) ([]Recollected, error) {
	ctx, cancel := context.WithTimeout(r.Context(), recollectTimeout)
	defer cancel()
	owners, err := a.explainer.FindOwners(r.FormValue("owner"))
	if err != nil {
		return nil, err
	}
	rows := make([]Recollected, len(owners))
	var running sync.WaitGroup
	for i, o := range owners {
		running.Go(func() { rows[i] = a.recollect(ctx, o) })
	}
	running.Wait()
	return rows, nil
}

func (a *Agent) recollect(ctx context.Context, o *nodecache.Owner) Recollected {
	report, err := a.collector.Recollect(ctx, o.Key)
	if now := a.directory.Owner(o.Key); now != nil {
		o = now
	}
	switch {
	case errors.Is(err, collect.ErrNotAsked):
		report = collect.Report{Result: "failed", Detail: "this agent cannot query any of its pods"}
		if o.Reason != "" {
			report.Detail += ": " + o.Reason
		}
	case errors.Is(err, context.DeadlineExceeded):
		report = collect.Report{Result: "failed", Detail: fmt.Sprintf("no response within %s; discovery continues in the background", recollectTimeout)}
	case err != nil:
		report = collect.Report{Result: "failed", Detail: err.Error()}
	}
	return Recollected{Owner: newOwnerView(o, a.peering.OnlyNode()), Report: report}
}

// verifyUnimplemented triggers rediscovery of a pod that returned UNIMPLEMENTED for a service that it is known to
// serve. Client reports are untrusted, so they have no other effect.
func (a *Agent) verifyUnimplemented(c *calls.Failure) {
	to, err := netip.ParseAddrPort(c.Address)
	if err != nil || c.Status != "UNIMPLEMENTED" || c.ReasonCode != "" { // a reason means that the sidecar responded, not the server
		return
	}
	service, _, _ := strings.Cut(c.Method, "/")
	r := a.store.Pod(c.Callee.Namespace, c.Callee.Pod)
	if r == nil {
		return
	}
	if o := a.directory.Owner(r.Owner); o != nil && to.Port() == mtls.Port { // the sidecar's port, not the server's
		for _, t := range o.Targets(service) {
			if t.Pod.UID == r.UID {
				to = t.Addr
			}
		}
	}
	a.collector.ReportUnimplemented(&r.Pod, to.Port(), service)
}
