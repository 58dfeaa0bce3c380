package traffic

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// maxTaps is the maximum number of sidecars that one command taps.
const maxTaps = 50

// tapTarget is the argument of tap: a pod and its workload, a workload, or a service. Names have the same form as in
// [callstats.RecentQuery].
type tapTarget struct{ Pod, Workload, Service string }

// namespace returns the target's namespace, or "" for a gRPC service.
func (t *tapTarget) namespace() string {
	for _, name := range []string{t.Pod, t.Workload, t.Service} {
		if namespace, _, ok := strings.Cut(name, "/"); ok {
			return namespace
		}
	}
	return ""
}

// tapSearch resolves an argument to targets.
type tapSearch struct {
	src   *agentclient.Source
	arg   string
	found []tapTarget
	known []string // candidates for suggestions
	other string   // NAMESPACE/ARGUMENT, if the name exists in another namespace
}

// add adds a target if the argument is one of its names.
func (s *tapSearch) add(namespace string, names []string, target tapTarget) {
	s.known = append(s.known, names...)
	switch named := (side{namespace, names}); {
	case named.isNamed(s.arg, s.src.Namespace):
		if !slices.Contains(s.found, target) {
			s.found = append(s.found, target)
		}
	case named.isNamed(s.arg, ""):
		s.other = namespace + "/" + s.arg
	}
}

// findTapTarget resolves arg, trying in order pods, workloads, Kubernetes Services, gRPC services and deleted pods.
func findTapTarget(ctx context.Context, src *agentclient.Source, arg string) (tapTarget, error) {
	s := tapSearch{src: src, arg: arg}
	owners, err := adminapi.Get[[]agent.OwnerView](ctx, src, adminapi.Owners, adminapi.WithUnready())
	if err != nil {
		return tapTarget{}, err
	}
	kind, name := agentclient.CutKind(arg)
	if kind == "" || kind == "Pod" {
		for _, o := range owners {
			for _, pod := range o.Pods {
				s.add(o.Namespace, []string{agentclient.WithoutKind(pod)}, tapTarget{Pod: pod, Workload: workloadOf(&o)})
			}
		}
	}
	if len(s.found) == 0 && kind != "Pod" && kind != "Service" {
		for _, o := range owners {
			s.add(o.Namespace, agentclient.OwnerNames(&o), tapTarget{Workload: workloadOf(&o)})
		}
	}
	if len(s.found) == 0 && (kind == "" || kind == "Service") {
		if err := s.findServices(ctx, kind, name); err != nil {
			return tapTarget{}, err
		}
	}
	if len(s.found) == 0 && (kind == "" || kind == "Pod") {
		s.findDeletedPod(ctx, name)
	}
	switch len(s.found) {
	case 0:
		return tapTarget{}, fmt.Errorf("pod, workload or service %s not found%s%s",
			arg, inNamespace(src.Namespace), didYouMean(arg, s.other, s.known))
	case 1:
		return s.found[0], nil
	}
	return tapTarget{}, fmt.Errorf("%s is ambiguous: specify NAMESPACE/%s, such as %s/%[2]s",
		arg, name, s.found[0].namespace())
}

// didYouMean suggests the same name in another namespace, or else a similar name.
func didYouMean(arg, other string, known []string) string {
	if other != "" {
		return "; did you mean " + other + "?"
	}
	return suggest.DidYouMean(agentclient.NormalizeKind(arg), known)
}

// findServices searches the reported calls and the discovered services. It also accepts an unknown name that can only
// be a service, because its first call may still be to come.
func (s *tapSearch) findServices(ctx context.Context, kind, name string) error {
	reports, err := getReports(ctx, s.src)
	if err != nil {
		return err
	}
	for _, r := range reports {
		for _, row := range r.Rows {
			if namespace, service, ok := strings.Cut(row.Service, "/"); ok {
				s.add(namespace, []string{service}, tapTarget{Service: row.Service})
			}
		}
	}
	qualified := s.src.Qualify(name)
	switch {
	case len(s.found) > 0:
		return nil
	case kind == "Service" && !strings.Contains(qualified, "/"):
		return cli.UsageError("%s requires -n NAMESPACE", s.arg)
	case kind == "Service":
		s.found = []tapTarget{{Service: qualified}}
		return nil
	}
	if services, err := adminapi.Get[[]agent.ServiceRow](ctx, s.src, adminapi.Services, nil); err == nil {
		for _, row := range services {
			s.add(row.Namespace, []string{row.Name, row.Name[strings.LastIndexByte(row.Name, '.')+1:]}, tapTarget{Service: row.Name})
		}
	}
	if len(s.found) == 0 && strings.Contains(name, ".") && !strings.Contains(name, "/") {
		s.found = []tapTarget{{Service: name}}
	}
	return nil
}

// findDeletedPod searches the recorded calls, which outlive their pods.
func (s *tapSearch) findDeletedPod(ctx context.Context, name string) {
	query := callstats.RecentQuery{Since: callstats.MaxAge}
	if qualified := s.src.Qualify(name); strings.Contains(qualified, "/") {
		query.Pod = qualified
	}
	// After an error, the pod is reported as not found.
	calls, _ := adminapi.Get[[]callstats.Call](ctx, s.src, adminapi.RecentCalls, query.Values())
	for i := range calls {
		for _, p := range []callstats.Party{calls[i].Caller, calls[i].Callee} {
			if p.Pod != "" {
				s.add(p.Namespace, []string{p.Pod}, tapTarget{Pod: p.Namespace + "/" + p.Pod, Workload: p.Stored().String()})
			}
		}
	}
}

// warnUnknownMethod warns if no reported call matches --method. That is no error, because its first call may still be
// to come.
func (f *follower) warnUnknownMethod(ctx context.Context) {
	query := callstats.RecentQuery{Method: f.query.Method}
	if query.Method == "" {
		return
	}
	reports, err := getReports(ctx, f.src)
	if err != nil {
		return
	}
	var known []string
	for _, r := range reports {
		for _, row := range r.Rows {
			if query.Matches(&callstats.Call{Method: row.Method}) {
				return
			}
			known = append(known, row.Method, path.Base(row.Method))
		}
	}
	f.warn("no call metrics for method " + query.Method + " yet" + suggest.DidYouMean(query.Method, known))
}

// workloadOf returns an owner's workload in the form that agents match: NAMESPACE/KIND/NAME.
func workloadOf(o *agent.OwnerView) string {
	return o.Namespace + "/" + format.Workload(o.Workload, o.Name)
}

// chooseTaps selects the sidecars to tap, and their nodes: those of the target and its callers. Until a caller is
// known, it selects all sidecars in the namespace.
func (f *follower) chooseTaps(ctx context.Context) error {
	if f.target == (tapTarget{}) {
		return nil // --failed without a target
	}
	reports, err := getReports(ctx, f.src)
	if err != nil {
		return err
	}
	calling := map[string]bool{f.target.Workload: true}
	hasCallers := false
	query := callstats.RecentQuery{Workload: f.target.Workload, Service: f.target.Service}
	for _, r := range reports {
		for _, row := range r.Rows {
			if query.Matches(&callstats.Call{Caller: row.Caller, Callee: row.Callee, Service: row.Service, Method: row.Method}) {
				calling[row.Caller.Stored().String()], hasCallers = true, true
			}
		}
	}
	owners, err := adminapi.Get[[]agent.OwnerView](ctx, f.src, adminapi.Owners, adminapi.WithUnready())
	if err != nil {
		return err
	}
	isCalling := map[string]bool{}
	for i := range owners {
		o := &owners[i]
		cronJob := callstats.Party{Namespace: o.Namespace, Workload: format.Workload(o.Workload, o.Name)}.Stable()
		for _, pod := range o.Pods {
			isCalling[pod] = calling[workloadOf(o)] || calling[cronJob.String()]
		}
	}
	clients, err := adminapi.Get[[]client](ctx, f.src, adminapi.Proxies, nil)
	if err != nil {
		return err
	}
	if !hasCallers {
		f.warnWithoutSidecar(owners, clients)
	}
	var pods, nodes []string
	for i := range clients {
		c := &clients[i]
		if isCalling[c.ID] || !hasCallers && (f.src.Namespace == "" || strings.HasPrefix(c.ID, f.src.Namespace+"/")) {
			pods, nodes = append(pods, c.ID), append(nodes, c.Agent)
		}
	}
	slices.Sort(pods)
	pods = slices.Compact(pods)
	slices.Sort(nodes)
	f.nodes = slices.DeleteFunc(slices.Compact(nodes), func(node string) bool { return node == "" }) // empty for the local agent
	for _, line := range describeSilent(reports, func(client string) bool { return isCalling[client] }) {
		f.warn(line)
	}
	if f.query.Failed {
		return nil
	}
	if len(pods) == 0 {
		f.warn("no sidecar that could report these calls is connected; only calls made through a sidecar are shown")
	}
	if len(pods) > maxTaps {
		f.warn(fmt.Sprintf("%d sidecars call the target: %d report all calls and the rest only failures; "+
			"tap a single pod to see all of its calls", len(pods), maxTaps))
		pods = pods[:maxTaps]
	}
	f.query.Tap = pods
	return nil
}

// warnWithoutSidecar warns if the target has no sidecar to report its outbound calls. The local agent knows only the
// clients on its node.
func (f *follower) warnWithoutSidecar(owners []agent.OwnerView, clients []client) {
	for _, w := range withoutSidecar(owners, clients) {
		if w.Stored().String() != f.target.Workload {
			continue
		}
		name, where := shortParty(w, f.src.Namespace), ""
		if !f.src.IsCluster() {
			where = " on this node"
		}
		f.warn(fmt.Sprintf("%s has no connected sidecar%s, so only its inbound calls are shown; %s",
			name, where, adviseSidecar(w)))
	}
}
