package fleet

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// mergeReports answers /calls with the reports of all nodes.
func (v *View) mergeReports(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	merged := []callstats.Report{}
	err := askEach(ctx, v, all, path, query, func(a Agent, reports []callstats.Report) {
		for _, r := range reports {
			r.Agent = a.Node
			r.Rows = v.restrictRows(r.Rows)
			r.Silent = v.restrictSilent(r.Silent)
			merged = append(merged, r)
		}
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(merged)
}

// mergeRecent answers /calls/recent with the last calls of all nodes, or of those that the query names as node.
func (v *View) mergeRecent(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	q, err := callstats.ParseRecentQuery(query)
	if err != nil {
		return nil, err
	}
	if nodes := query["node"]; len(nodes) > 0 {
		all = slices.DeleteFunc(slices.Clone(all), func(a Agent) bool { return !slices.Contains(nodes, a.Node) })
		if len(all) == 0 {
			return nil, fmt.Errorf("no agent runs on node %s", strings.Join(nodes, ", "))
		}
	}
	sent := q
	if v.Namespace != "" {
		for _, pod := range q.Tap {
			if !v.isOwn(pod) {
				return nil, fmt.Errorf("%w: %q is not in namespace %s", ErrForbidden, pod, v.Namespace)
			}
		}
		sent.Namespace = v.Namespace
		// What names another namespace is compared with what the view shows: the agents' answer would tell what it hides.
		for _, name := range []*string{&sent.Pod, &sent.Workload, &sent.Service} {
			if strings.Contains(*name, "/") && !v.isOwn(*name) {
				*name = ""
			}
		}
	}
	merged := []callstats.Call{}
	err = askEach(ctx, v, all, path, sent.Values(), func(a Agent, calls []callstats.Call) {
		for _, c := range calls {
			if c.Agent = a.Node; v.restrictCall(&c) && q.Matches(&c) {
				merged = append(merged, c)
			}
		}
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(callstats.LastRecent(merged))
}

// history answers /calls/history with what any agent knows.
func (v *View) history(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	body, _, err := v.askAny(ctx, all, path, query)
	if err != nil || v.Namespace == "" {
		return body, err
	}
	var h callstats.History
	if err := json.Unmarshal(body, &h); err != nil {
		return nil, errAnswer(err)
	}
	uses := []callstats.Use{}
	for _, u := range h.Uses {
		if v.restrictParties(&u.Caller, &u.Callee) && !slices.Contains(uses, u) {
			uses = append(uses, u)
		}
	}
	h.Uses = uses
	return json.Marshal(h)
}

// unused answers /calls/unused with the methods that any agent knows, and the silent clients of all nodes: each agent
// knows its own.
func (v *View) unused(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	if v.Namespace != "" {
		query = with(query, "only", v.Namespace)
	}
	body, from, err := v.askAny(ctx, all, path, query)
	if err != nil {
		return nil, err
	}
	var u callstats.Unused
	if err := json.Unmarshal(body, &u); err != nil {
		return nil, errAnswer(err)
	}
	if others := slices.DeleteFunc(slices.Clone(all), func(a Agent) bool { return a.Node == from.Node }); len(others) > 0 {
		// An agent that does not answer was named by a warning. The others tell.
		_ = askEach(ctx, v, others, path, with(query, "methods", "false"), func(_ Agent, other callstats.Unused) {
			u.Silent = append(u.Silent, other.Silent...)
		})
	}
	u.Silent = v.restrictSilent(u.Silent)
	if v.Namespace != "" {
		u.Methods = slices.DeleteFunc(u.Methods, func(m callstats.UnusedMethod) bool { return m.Callee.Namespace != v.Namespace })
		u.Unlisted = slices.DeleteFunc(u.Unlisted, func(p callstats.Party) bool { return p.Namespace != v.Namespace })
	}
	return json.Marshal(u)
}

// askEach calls use for each answer, in the order of the agents. It warns of answers that are not understood.
func askEach[T any](ctx context.Context, v *View, all []Agent, path string, query url.Values, use func(Agent, T)) error {
	bodies, err := v.askAll(ctx, all, path, query)
	if err != nil {
		return err
	}
	for i, body := range bodies {
		if body == nil {
			continue
		}
		var answer T
		if err := json.Unmarshal(body, &answer); err != nil {
			v.warn(all[i], errAnswer(err))
			continue
		}
		use(all[i], answer)
	}
	return nil
}

// restrictRows removes the rows that the view does not show, and what the others tell of other namespaces.
func (v *View) restrictRows(rows []callstats.Row) []callstats.Row {
	kept := []callstats.Row{}
	for _, r := range rows {
		isDialled := v.Namespace != "" && v.isOwn(r.Service) // such calls may have reached no endpoint
		isOwnCaller := r.Caller.Namespace == v.Namespace
		if !v.restrictParties(&r.Caller, &r.Callee) && !isDialled {
			continue
		}
		if v.Namespace != "" && !isOwnCaller && !isDialled {
			r.Service = ""
		}
		kept = append(kept, r)
	}
	return kept
}

// restrictCall returns false if the view does not show the call. It removes what the call tells of other namespaces.
func (v *View) restrictCall(c *callstats.Call) bool {
	if !v.restrictParties(&c.Caller, &c.Callee) {
		return false
	}
	if c.Callee.Hidden {
		c.Address, c.Cluster = "", ""
	}
	if c.Caller.Hidden {
		c.Authority, c.Service, c.Cluster = "", "", ""
	}
	return true
}

// restrictParties hides a side of calls that is of another namespace. It returns false if both are.
func (v *View) restrictParties(caller, callee *callstats.Party) bool {
	if v.Namespace == "" {
		return true
	}
	isShown := caller.Namespace == v.Namespace || callee.Namespace == v.Namespace
	for _, p := range []*callstats.Party{caller, callee} {
		if cmp.Or(p.Namespace, v.Namespace) != v.Namespace {
			*p = callstats.Party{Hidden: true}
		}
	}
	return isShown
}

func (v *View) restrictSilent(clients []callstats.Silent) []callstats.Silent {
	kept := []callstats.Silent{}
	for _, c := range clients {
		if v.Namespace == "" || v.isOwn(c.Client) {
			kept = append(kept, c)
		}
	}
	return kept
}
