//go:build linux

package admin

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/bpf/path"
	"github.com/fingerpost/fingerpost/nodecache"
)

// viewPaths lists the paths to all gRPC endpoints and to all other observed destinations. Pods are listed first.
func (a *API) viewPaths(*http.Request) ([]PathView, error) {
	observer := a.Paths.Observer()
	_ = observer.Read() // on error, use the previous snapshot
	observed := map[netip.AddrPort]observe.Stat{}
	observer.All(func(s observe.Stat) { observed[s.Destination] = s })
	// The kubelet also probes unready pods, which are not in the directory.
	local := map[netip.Addr]*nodecache.Pod{}
	for _, r := range a.Store.OnNode(a.Node) {
		for _, addr := range append([]netip.Addr{r.Addr}, r.More...) {
			if !r.HostNetwork {
				local[addr] = &r.Pod
			}
		}
	}
	views, addresses := []PathView{}, map[netip.AddrPort]struct{}{}
	add := func(to netip.AddrPort, pod, node string) {
		if _, ok := addresses[to]; !ok {
			addresses[to] = struct{}{}
			views = append(views, a.viewPath(to, pod, node, observed))
		}
	}
	for _, s := range a.Explainer.Services() {
		for _, e := range s.Endpoints {
			if to, err := netip.ParseAddrPort(e.Address); err == nil { // skip host names
				add(to, e.Pod, e.Node)
			}
		}
	}
	for to := range observed {
		if pod := cmp.Or(a.Directory.PodAt(to.Addr()), local[to.Addr()]); pod != nil {
			add(to, pod.String(), pod.Node)
		} else {
			add(to, "", "")
		}
	}
	slices.SortFunc(views, func(x, y PathView) int {
		if (x.Pod == "") != (y.Pod == "") {
			return cmp.Compare(y.Pod, x.Pod) // empty sorts last
		}
		return cmp.Or(cmp.Compare(x.Pod, y.Pod), netip.MustParseAddrPort(x.Address).Compare(netip.MustParseAddrPort(y.Address)))
	})
	return views, nil
}

func (a *API) viewPath(to netip.AddrPort, pod, node string, observed map[netip.AddrPort]observe.Stat) PathView {
	route := a.Paths.PathTo(to.Addr(), node)
	v := PathView{Address: to.String(), Pod: pod, Node: node, Class: strings.ToLower(route.Class.String()), Link: route.Link, Reason: route.Reason}
	if route.Class == path.Local || route.Class == path.Host {
		v.Wired = &route.Wired
	}
	if route.Via.IsValid() {
		v.Via = route.Via.String()
	}
	if cost, reachable := a.Paths.Cost(to.Addr(), node); reachable {
		v.CostUS = new(cost.Microseconds())
	}
	if s, ok := observed[to]; ok {
		v.Observed = &ObservedView{
			Connects: s.Connects, OK: s.OK, Refused: s.Refused, TimedOut: s.TimedOut, Unreachable: s.Unreachable, GivenUp: s.GivenUp,
			Retransmits: s.Retransmits, RTTLastUS: s.RTT.Last.Microseconds(), RTTMinUS: s.RTT.Min.Microseconds(),
			RTTAverageUS: s.RTT.Average.Microseconds(), Last: s.Last.UTC(),
		}
	}
	return v
}
