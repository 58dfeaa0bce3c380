package agent

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/bpf/path"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/nodecache"
)

// PathView is one row of the answer to /paths.
type PathView struct {
	// Address is ip:port of an endpoint, or of what a process on this node has
	// connected to.
	Address string `json:"address"`
	// Pod and Node are empty for an address of no known pod.
	Pod  string `json:"pod"`
	Node string `json:"node"`
	// Class is host, local, same-l2, gateway, tunnel, unknown or unreachable.
	Class string `json:"class"`
	// Wired is null for a pod of another node.
	Wired *bool `json:"wired"`
	// Link is the link by which packets leave, Via the next router, empty if there is
	// none.
	Link   string `json:"link"`
	Via    string `json:"via"`
	Reason string `json:"reason"`
	// CostUS is how long a connection takes, in microseconds; null: it is not reachable.
	CostUS *int64 `json:"cost_us"`
	// Observed is null without connections, or where nothing is observed.
	Observed *ObservedView `json:"observed"`
}

// ObservedView is what became of the connections to one address and port.
type ObservedView struct {
	Connects    uint64 `json:"connects"`
	OK          uint64 `json:"ok"`
	Refused     uint64 `json:"refused"`
	TimedOut    uint64 `json:"timed_out"`
	Unreachable uint64 `json:"unreachable"`
	GivenUp     uint64 `json:"given_up"`
	Retransmits uint64 `json:"retransmits"`
	// SYN round trips in microseconds; 0: none was measured.
	RTTLastUS    int64     `json:"rtt_last_us"`
	RTTMinUS     int64     `json:"rtt_min_us"`
	RTTAverageUS int64     `json:"rtt_average_us"`
	Last         time.Time `json:"last"`
}

func init() { handle(adminapi.Paths, (*Agent).viewPaths) }

// viewPaths lists the paths to the endpoints of all gRPC services, and to every other
// destination of connections. Those of pods are first.
func (a *Agent) viewPaths(*http.Request) ([]PathView, error) {
	observer := a.paths.Observer()
	_ = observer.Read() // after an error the last state counts
	observed := map[netip.AddrPort]observe.Stat{}
	observer.All(func(s observe.Stat) { observed[s.Destination] = s })
	// Kubelets probe pods that are not Ready, which the directory does not have.
	local := map[netip.Addr]*nodecache.Pod{}
	for _, r := range a.store.OnNode(a.config.nodeName()) {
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
	for _, s := range a.explainer.Services() {
		for _, e := range s.Endpoints {
			if to, err := netip.ParseAddrPort(e.Address); err == nil { // else it is a host's name
				add(to, e.Pod, e.Node)
			}
		}
	}
	for to := range observed {
		if pod := cmp.Or(a.directory.PodAt(to.Addr()), local[to.Addr()]); pod != nil {
			add(to, pod.String(), pod.Node)
		} else {
			add(to, "", "")
		}
	}
	slices.SortFunc(views, func(x, y PathView) int {
		if (x.Pod == "") != (y.Pod == "") {
			return cmp.Compare(y.Pod, x.Pod) // empty is last
		}
		return cmp.Or(cmp.Compare(x.Pod, y.Pod), netip.MustParseAddrPort(x.Address).Compare(netip.MustParseAddrPort(y.Address)))
	})
	return views, nil
}

func (a *Agent) viewPath(to netip.AddrPort, pod, node string, observed map[netip.AddrPort]observe.Stat) PathView {
	route := a.paths.PathTo(to.Addr(), node)
	v := PathView{Address: to.String(), Pod: pod, Node: node, Class: strings.ToLower(route.Class.String()), Link: route.Link, Reason: route.Reason}
	if route.Class == path.Local || route.Class == path.Host {
		v.Wired = &route.Wired
	}
	if route.Via.IsValid() {
		v.Via = route.Via.String()
	}
	if cost, reachable := a.paths.Cost(to.Addr(), node); reachable {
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
