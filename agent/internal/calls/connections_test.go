package calls_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// newTunnelNode returns a node on which the number 127.0.0.N stands for port N of the cart pod.
func newTunnelNode(t *testing.T, series int) *node {
	n := newNode(t)
	n.tune = func(o *calls.Options) {
		o.Series = series
		o.Destination = func(number netip.Addr) (netip.AddrPort, bool) {
			return netip.AddrPortFrom(netip.MustParseAddr("10.0.0.3"), uint16(number.As4()[3])), true
		}
	}
	return n
}

// stats holds a sidecar's totals, by the tag of a connection counter or by "CLUSTER STATISTIC".
type stats map[string]float64

// report sends the statistics, and waits until the agent has counted them.
func (e *envoy) report(a *agent, flush uint64, totals stats) {
	e.t.Helper()
	e.more = nil
	for key, total := range totals {
		name, label := callstats.StatConnections, callstats.TagCall
		m := &dto.Metric{Counter: &dto.Counter{Value: &total}}
		if cluster, stat, ok := strings.Cut(key, " "); ok {
			name, label, key = "cluster."+stat, "envoy.cluster_name", strings.ReplaceAll(cluster, ".", "_")
			if stat == callstats.StatOpen {
				m = &dto.Metric{Gauge: &dto.Gauge{Value: &total}}
			}
		}
		m.Label = []*dto.LabelPair{{Name: &label, Value: proto.String(key)}}
		e.more = append(e.more, &dto.MetricFamily{Name: &name, Metric: []*dto.Metric{m}})
	}
	// Each flush has one more request, which shows when it has been counted.
	e.flush(time.Duration(flush)*callstats.FlushInterval, series{"/", "0", "", flush, 1})
	a.waitTotal(callstats.MethodOther, "OK", flush)
}

func (a *agent) connections() string {
	var lines []string
	for _, r := range a.Report().Connections {
		line := fmt.Sprintf("%s:%d tls=%t open=%d opened=%d sent=%d received=%d",
			r.Callee.Workload, r.Port, r.Encrypted, r.Open, r.Opened.Total, r.Sent.Total, r.Received.Total)
		if len(r.Failed) > 0 {
			line += fmt.Sprint(" ", r.Failed)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

const (
	tunnelOpened   = "|tunnel/127.0.0.5||"
	tunnelOpen     = "tunnel/127.0.0.5 " + callstats.StatOpen
	tunnelSent     = "tunnel/127.0.0.5 " + callstats.StatSent
	tunnelReceived = "tunnel/127.0.0.5 " + callstats.StatReceived
	tunnelFailed   = "UF,URX|tunnel/127.0.0.5||"
	rawOpened      = "|tunnel/127.0.0.5/raw||"
	rawUnanswered  = "|tunnel/127.0.0.5/raw|" + callstats.Unanswered
	rawOpen        = "tunnel/127.0.0.5/raw " + callstats.StatOpen
	rawSent        = "tunnel/127.0.0.5/raw " + callstats.StatSent
	rawClosedLast  = "tunnel/127.0.0.5/raw " + callstats.StatClosedLast
	tcpOpened      = "|tcp/127.0.0.5|10.0.0.3:5|"
	tcpHopped      = "|tcp/127.0.0.5|127.0.0.5:15003|"
	tcpOpen        = "tcp/127.0.0.5 " + callstats.StatOpen
	tcpSent        = "tcp/127.0.0.5 " + callstats.StatSent
)

func TestConnectionsAreCounted(t *testing.T) {
	for name, c := range map[string]struct {
		flushes []stats
		want    string
	}{
		"an open tunnel": {[]stats{
			{tunnelOpened: 2, tunnelOpen: 2, tunnelSent: 10},
			{tunnelOpen: 1, tunnelSent: 30, tunnelReceived: 1 << 40}, // Envoy has evicted the idle counter
		}, "Deployment/cart:5 tls=true open=1 opened=2 sent=30 received=1099511627776"},
		"the last bytes count, but not the pings of an idle tunnel": {[]stats{
			{tunnelOpened: 1, tunnelOpen: 1, tunnelSent: 10},
			{tunnelOpened: 1, tunnelOpen: 0, tunnelSent: 20},
			{tunnelOpened: 1, tunnelOpen: 0, tunnelSent: 37},
		}, "Deployment/cart:5 tls=true open=0 opened=1 sent=20 received=0"},
		"a cluster that was recreated": {[]stats{
			{tunnelOpened: 1, tunnelSent: 10},
			{tunnelOpened: 2, tunnelSent: 4},
		}, "Deployment/cart:5 tls=true open=0 opened=2 sent=14 received=0"},
		"passed through": {[]stats{
			{tcpOpened: 1, tcpOpen: 1, tcpSent: 10, "UF,URX|tcp/127.0.0.5|10.0.0.3:5|delayed_connect_error:_Connection_refused": 1},
		}, "Deployment/cart:5 tls=false open=1 opened=1 sent=10 received=0 map[refused:{1 1}]"},
		"a hop into a tunnel counts once": {[]stats{
			{tcpHopped: 1, tcpOpen: 1, tcpSent: 5},
			{tcpHopped: 1, tcpOpen: 1, tcpSent: 5, tunnelOpened: 1, tunnelOpen: 1, tunnelSent: 14},
			{tcpOpen: 1, tcpSent: 10, tunnelOpen: 1, tunnelSent: 28},
			{tcpOpen: 1, tcpSent: 15, tunnelSent: 42},
			{tcpOpen: 1, tcpSent: 15, tunnelSent: 42}, // the client has not closed its side
		}, "Deployment/cart:5 tls=true open=0 opened=1 sent=42 received=0"},
		"passed through after an earlier tunnel": {[]stats{
			{tcpHopped: 1, tcpSent: 5, tunnelOpened: 1, tunnelSent: 14},
			{tcpHopped: 1, tcpOpened: 1, tcpOpen: 1, tcpSent: 8, tunnelOpened: 1, tunnelSent: 14},
		}, "Deployment/cart:5 tls=false open=1 opened=1 sent=3 received=0\n" +
			"Deployment/cart:5 tls=true open=0 opened=1 sent=14 received=0"},
		"a raw tunnel and a hop to CONNECT count once each": {[]stats{
			{rawOpened: 1, rawOpen: 1, rawSent: 10},
			{rawOpened: 1, rawOpen: 2, rawSent: 15, tunnelOpened: 1, tunnelOpen: 1, tunnelSent: 14},
		}, "Deployment/cart:5 tls=true open=2 opened=2 sent=15 received=0"},
		"rejected raw tunnels": {[]stats{{
			rawOpened: 9, rawClosedLast: 5, rawUnanswered + "Normal|": 2, "UR" + rawUnanswered + "LocalReset|": 1,
			rawUnanswered + "Normal|TLS_error:TLSV1_ALERT_UNKNOWN_CA": 1,
		}}, "Deployment/cart:5 tls=true open=0 opened=9 sent=0 received=0 map[refused:{3 3} unreachable:{1 1}]"},
		"raw tunnels that the client ends are not rejected": {[]stats{
			{rawOpened: 1, rawUnanswered + "Normal|": 1},
			{rawOpened: 2, rawUnanswered + "Normal|": 1, rawUnanswered + "RemoteReset|": 1, rawClosedLast: 1},
		}, "Deployment/cart:5 tls=true open=0 opened=2 sent=0 received=0"},
		"failures": {[]stats{{
			tunnelFailed + "tunnel_response:403": 1, tunnelFailed + "tunnel_response:503": 2, tunnelSent: 99,
			"UH|tunnel/127.0.0.5||": 3, tunnelFailed + "delayed_connect_error:_Connection_refused": 4,
		}}, "Deployment/cart:5 tls=true open=0 opened=0 sent=0 received=0 " +
			"map[denied:{1 1} no_endpoint:{3 3} refused:{2 2} unreachable:{4 4}]"},
		"other clusters and invalid values": {[]stats{{
			"to/127.0.0.5 " + callstats.StatSent: 1, "|tunnel/10.0.0.1||": 1, tunnelOpened: -1, tunnelOpen: 1 << 60,
		}}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTunnelNode(t, calls.DefaultSeries)
			a, e := n.start(), n.envoy("web")
			e.connect(a)
			for i, totals := range c.flushes {
				e.report(a, uint64(i+1), totals)
			}
			if got := a.connections(); got != c.want {
				t.Errorf("got\n%s\nwant\n%s", got, c.want)
			}
			if rows := a.Report().Rows; len(rows) != 1 || len(rows[0].Outcomes) != 1 {
				t.Errorf("connections were counted as calls: %+v", rows)
			}
		})
	}
}

func TestConnectionsAreCountedOnceAcrossRestarts(t *testing.T) {
	n := newTunnelNode(t, calls.DefaultSeries)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.report(a, 1, stats{tunnelOpened: 2, tunnelOpen: 2, tunnelSent: 10})
	a.stop()
	a = n.start()
	e.connect(a)
	e.report(a, 2, stats{tunnelOpened: 2, tunnelOpen: 1, tunnelSent: 15})
	const labels = `{destination_port="5",destination_service="",destination_workload="cart",` +
		`destination_workload_namespace="shop",source_workload="web",source_workload_namespace="shop",tls="true"} `
	for _, want := range []string{
		"tcp_client_connections_opened_total" + labels + "2\n",
		"tcp_client_open_connections" + labels + "1\n",
		"tcp_client_sent_bytes_total" + labels + "15\n",
	} {
		if got := a.metrics(); !strings.Contains(got, want) {
			t.Errorf("missing %sin\n%s", want, got)
		}
	}
	if _, err := e.stream.CloseAndRecv(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, soon, func() error {
		if got := a.connections(); !strings.Contains(got, "open=0 opened=2") {
			return fmt.Errorf("the sidecar has exited: %s", got)
		}
		return nil
	})
}

func TestConnectionsShareTheCallersQuota(t *testing.T) {
	n := newTunnelNode(t, 8) // 2 for each caller
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	totals := stats{}
	for i := range uint64(4) {
		totals[fmt.Sprintf("|tunnel/127.0.0.%d||", i+1)] = 1
		totals[fmt.Sprintf("tunnel/127.0.0.%d %s", i+1, callstats.StatOpen)] = 1
		e.report(a, i+1, totals)
	}
	want := "Deployment/cart:1 tls=true open=1 opened=1 sent=0 received=0\n" +
		"Deployment/cart:2 tls=true open=1 opened=1 sent=0 received=0\n" +
		":0 tls=true open=2 opened=2 sent=0 received=0"
	if got := a.connections(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
