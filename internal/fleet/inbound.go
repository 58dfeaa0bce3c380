package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// mergeInbound answers [authz.ReportPath] with what the sidecars of all nodes have received.
func (v *View) mergeInbound(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	if namespace := query.Get("namespace"); v.Namespace != "" && namespace != v.Namespace {
		return nil, fmt.Errorf("%w: %q is not namespace %s", ErrForbidden, namespace, v.Namespace)
	}
	var merged *authz.Report
	answered := map[string]bool{}
	err := askEach(ctx, v, readyFirst(all), path, query, func(a Agent, r authz.Report) {
		if merged == nil {
			merged = &r
		} else if !answered[a.Node] {
			merged.Workloads, merged.Rows = append(merged.Workloads, r.Workloads...), append(merged.Rows, r.Rows...)
		}
		answered[a.Node] = true
	})
	if err != nil {
		return nil, err
	}
	if merged == nil {
		return nil, errors.New("no agent's answer is understood (another version?)")
	}
	for _, a := range all {
		if !answered[a.Node] && !slices.Contains(merged.Unanswered, a.Node) {
			merged.Unanswered = append(merged.Unanswered, a.Node)
		}
	}
	if v.Namespace != "" {
		for i := range merged.Rows {
			if row := &merged.Rows[i]; row.Caller.Namespace != v.Namespace {
				row.Caller = mtls.Identity{}
			}
		}
	}
	merged.Compact()
	return json.Marshal(merged)
}
