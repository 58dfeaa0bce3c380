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

// recollectTimeout is how long a recollect is waited for.
const recollectTimeout = 30 * time.Second

// Recollected is one row of the answer to a POST to /recollect: an owner as it is now, and what
// came out of asking it.
type Recollected struct {
	Owner  OwnerView      `json:"owner"`
	Report collect.Report `json:"report"`
}

func init() { handle(adminapi.Recollect, (*Agent).serveRecollect) }

// serveRecollect asks the owners that the form value owner names at once.
func (a *Agent) serveRecollect(r *http.Request) ([]Recollected, error) {
	ctx, cancel := context.WithTimeout(r.Context(), recollectTimeout)
	defer cancel()
	owners, err := a.explainer.FindOwners(r.FormValue("owner"))
	if err != nil {
		return nil, err
	}
	rows := make([]Recollected, len(owners))
	var asking sync.WaitGroup
	for i, o := range owners {
		asking.Go(func() { rows[i] = a.recollect(ctx, o) })
	}
	asking.Wait()
	return rows, nil
}

func (a *Agent) recollect(ctx context.Context, o *nodecache.Owner) Recollected {
	report, err := a.collector.Recollect(ctx, o.Key)
	if now := a.directory.Owner(o.Key); now != nil {
		o = now
	}
	switch {
	case errors.Is(err, collect.ErrNotAsked):
		report = collect.Report{Result: "failed", Detail: "it has no pod that this agent may ask"}
		if o.Reason != "" {
			report.Detail += ": " + o.Reason
		}
	case errors.Is(err, context.DeadlineExceeded):
		report = collect.Report{Result: "failed", Detail: fmt.Sprintf("no answer within %s; it goes on", recollectTimeout)}
	case err != nil:
		report = collect.Report{Result: "failed", Detail: err.Error()}
	}
	return Recollected{Owner: newOwnerView(o, a.peering.OnlyNode()), Report: report}
}

// verifyUnimplemented has a pod asked again that has answered a call with UNIMPLEMENTED, if it is known to serve the gRPC
// service. The call is a statement of a client, so that nothing else follows from it.
func (a *Agent) verifyUnimplemented(c *calls.Failure) {
	to, err := netip.ParseAddrPort(c.Address)
	if err != nil || c.Status != "UNIMPLEMENTED" || c.Reason != "" { // with a reason no server has answered
		return
	}
	service, _, _ := strings.Cut(c.Method, "/")
	r := a.store.Pod(c.Callee.Namespace, c.Callee.Pod)
	if r == nil {
		return
	}
	if o := a.directory.Owner(r.Owner); o != nil && to.Port() == mtls.Port { // the sidecar's port, not that of the server
		for _, t := range o.Targets(service) {
			if t.Pod.UID == r.UID {
				to = t.Addr
			}
		}
	}
	a.collector.ReportUnimplemented(&r.Pod, to.Port(), service)
}
