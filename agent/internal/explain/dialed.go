//go:build linux

package explain

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// maxUnmarkedPorts is the maximum number of unmarked ports that are listed for one pod.
const maxUnmarkedPorts = 32

// dialedPorts finds the unmarked ports that this node's pods have connected to. It serves one request.
type dialedPorts struct {
	*Explainer
	// direct holds the connections that bypass the sidecar, by source address. whyUnknown explains why there are none.
	direct     map[netip.Addr][]observe.Dialed
	whyUnknown string
	// requested holds the on-demand clusters by pod. Each tunnel destination has one.
	requested map[string][]string
	// at caches unmarkedPortAt. The zero value stands for a port that is not listed.
	at map[netip.AddrPort]UnmarkedPort
}

func (e *Explainer) newDialedPorts() *dialedPorts {
	d := &dialedPorts{
		Explainer: e,
		direct:    map[netip.Addr][]observe.Dialed{},
		requested: e.Publisher.RequestedClusters(),
		at:        map[netip.AddrPort]UnmarkedPort{},
	}
	if e.Redirection == nil {
		return d
	}
	observer := e.Paths.Observer()
	dialed, err := observer.Dialed()
	if observer == nil {
		d.whyUnknown = "connection observation is off: " + cmp.Or(e.Health.Get(health.Observe).OffMessage(), "restarting")
	} else if err != nil {
		d.whyUnknown = "failed to read the observed connections: " + err.Error()
	}
	for _, c := range dialed {
		d.direct[c.From] = append(d.direct[c.From], c)
	}
	return d
}

// unmarked returns the sorted unmarked ports that a pod ("namespace/name") has connected to, and the reason if the list
// lacks direct connections. It returns nothing for a pod whose connections are not redirected.
func (d *dialedPorts) unmarked(id string) (ports []UnmarkedPort, whyUnknown string) {
	namespace, name, _ := strings.Cut(id, "/")
	pod := d.Store.Pod(namespace, name)
	if pod == nil || d.Redirection == nil || !d.Redirection.RedirectsPod(id) {
		return nil, ""
	}
	add := func(to netip.AddrPort) {
		p, ok := d.at[to]
		if !ok {
			p, ok = unmarkedPortAt(d.Directory, to)
			_, isHeadless := detection.HeadlessServiceAt(d.Directory, to) // marking the port would balance nothing
			if !ok || p.isLikelyOther || isHeadless {
				p = UnmarkedPort{}
			}
			d.at[to] = p
		}
		if p.Port != 0 && !d.Redirection.BalancesDetected(id, to) {
			ports = append(ports, p)
		}
	}
	for _, from := range append([]netip.Addr{pod.Addr}, pod.More...) {
		for _, c := range d.direct[from] {
			// An earlier pod may have had the address, and the sidecar forwards inbound connections to it.
			if c.Last.After(pod.Created) && c.To.Addr() != from {
				add(c.To)
			}
		}
	}
	for _, cluster := range d.requested[id] {
		if number, isTunnel, _ := resources.ParseTCPCluster(cluster); isTunnel {
			if to, ok := d.Redirection.Destination(number); ok {
				add(to)
			}
		}
	}
	slices.SortFunc(ports, UnmarkedPort.compare)
	ports = slices.CompactFunc(ports, func(p, q UnmarkedPort) bool { return p.compare(q) == 0 })
	return ports[:min(len(ports), maxUnmarkedPorts)], d.whyUnknown
}

// addUnmarked adds the unmarked ports that a pod has connected to.
func (e *Explainer) addUnmarked(out *Explanation, id string) {
	ports, whyUnknown := e.newDialedPorts().unmarked(id)
	for _, p := range ports {
		out.add(aboutUnmarked, "the pod connects to %s; if that serves gRPC, mark it (%s): %s",
			about(p.Namespace, p.String()), about(p.Namespace, p.Warning), plain(p.Command)).
			as(info) // the port may serve any protocol; HTTP/2 that is not load-balanced raises its own problem
	}
	if whyUnknown != "" {
		out.add(aboutUnmarked, "cannot list all unmarked ports that the pod connects to: %s", relayed(whyUnknown)).as(info)
	}
}

// ProxiesWithPorts is like [Explainer.Proxies], and adds the unmarked ports, the detected ports and the problems.
// diagnose is like [Explainer.Problems], for rows that are already built.
func (e *Explainer) ProxiesWithPorts(diagnose func([]Proxy) []diagnosis.Problem) []Proxy {
	rows, dialed := e.Proxies(), e.newDialedPorts()
	problems := diagnose(rows)
	for i, subject := range subjectsOf(rows) {
		rows[i].Problems = problemsOfPod(problems, subject.String())
		rows[i].Unmarked, rows[i].UnmarkedUnknown = dialed.unmarked(rows[i].Identity.Pod)
		rows[i].Detected = e.detectedPorts(rows[i].Identity.Pod)
	}
	return rows
}

// adviseMarking adds the command that marks the port of a gRPC call, if the port is unmarked. It replaces the result's
// advice only if the call succeeds.
func (c *call) adviseMarking(conn *connection, r *result) {
	if c.isHTTP || !conn.canRedirect {
		return
	}
	for _, to := range c.dialedAddresses(&conn.to) {
		p, ok := unmarkedPortAt(c.Directory, to)
		switch {
		case !ok || c.Redirection.BalancesDetected(c.From, to):
			continue
		case r.code == codeOK:
			r.advice = adviseOnUnmarked(p)
		default:
			c.add(aboutUnmarked, "%s", adviseOnUnmarked(p))
		}
		return
	}
}

func adviseOnUnmarked(p UnmarkedPort) advice {
	return do("if %s serves gRPC, mark it (%s): %s",
		about(p.Namespace, p.String()), about(p.Namespace, p.Warning), plain(p.Command))
}
