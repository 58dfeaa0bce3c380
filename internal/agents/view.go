package agents

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// View serves the admin API for a whole cluster, as the table in package adminapi specifies. It implements
// [adminapi.Client], and is safe for concurrent use.
type View struct {
	Client Client
	// Namespace restricts all responses to one namespace, unless it is empty. Endpoints that cannot be restricted then
	// fail with [ErrForbidden].
	Namespace string
	// Warn is called before Do returns, once for each node that could not be read. It may be nil.
	Warn func(string)
	// Timeout is how long to wait for each agent on a reachable node. If it is 0, the wait is [Timeout], and shorter
	// once another agent has responded.
	Timeout time.Duration
}

// strategies implement the values of [adminapi.Merge]. Each returns the cluster-wide response.
var strategies = map[adminapi.Merge]func(context.Context, request, []Agent) (any, error){
	adminapi.AnyAgent:           anyAgent,
	adminapi.AllRows:            allRows,
	adminapi.RowPerAgent:        rowPerAgent,
	adminapi.LatestRows:         latestRows,
	adminapi.MergeNodes:         mergeNodes,
	adminapi.MergeWait:          mergeWait,
	adminapi.MergeExplanation:   mergeExplanation,
	adminapi.MergeRecentCalls:   mergeRecentCalls,
	adminapi.MergeInboundCalls:  mergeInboundCalls,
	adminapi.MergeUnusedMethods: mergeUnusedMethods,
}

// Do returns the cluster-wide response in JSON.
func (v *View) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	merge := strategies[e.Merge]
	if merge == nil {
		return nil, fmt.Errorf("%s has no cluster-wide response", e.Path)
	}
	r := v.newRequest(e, query)
	if v.Namespace != "" {
		if e.Restrict == nil {
			return nil, fmt.Errorf("%w: %s covers the whole cluster", ErrForbidden, e.Name())
		}
		if e.Subject != nil {
			if err := v.checkNamespace(e.Subject(query)); err != nil {
				return nil, err
			}
		}
		if e.NamespaceParam != "" {
			r = r.with(e.NamespaceParam, v.Namespace)
		}
	}
	all, err := v.Client.Agents(ctx)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, errors.New("no agents found in the cluster: is Fingerpost installed?")
	}
	response, err := merge(ctx, r, all)
	if err != nil {
		return nil, err
	}
	r.warnUncovered(ctx, all)
	return json.Marshal(response)
}

// checkNamespace returns an error unless an object, specified as NAMESPACE/NAME, is in the view's namespace.
func (v *View) checkNamespace(object string) error {
	if !adminapi.InNamespace(object, v.Namespace) {
		return fmt.Errorf("%w: %q is not in namespace %s", ErrForbidden, object, v.Namespace)
	}
	return nil
}
