package envoy

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// undeclared is the result for a tunnel to a port that accepts none.
const undeclared authz.Result = "undeclared"

// connect opens a tunnel, and closes it.
func (s *guardedServer) connect(t *testing.T, guard int, c authz.Call, header http.Header) authz.Result {
	t.Helper()
	r := s.send(t, guard, c, header)
	defer r.Body.Close()
	switch {
	case r.StatusCode == http.StatusNotFound:
		return undeclared
	case r.StatusCode == http.StatusForbidden:
		return authz.Refused
	case r.StatusCode != http.StatusOK:
		t.Fatalf("%+v: %s", c, r.Status)
	case r.Header.Get("shadow") == "denied":
		return authz.ShadowRefused
	}
	return authz.Allowed
}

// sendRaw sends header fields, which net/http would reject, over HTTP/2. It returns the status, or "" for a reset.
func (s *guardedServer) sendRaw(t *testing.T, c authz.Call, fields ...string) string {
	conn := s.dial(t, c, "h2")
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range fields {
		name, value, _ := strings.Cut(field, "=")
		check(t, encoder.WriteField(hpack.HeaderField{Name: name, Value: value}))
	}
	_, err := io.WriteString(conn, http2.ClientPreface)
	check(t, err)
	framer := http2.NewFramer(conn, conn)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	check(t, framer.WriteSettings())
	check(t, framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true}))
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return ""
		}
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			return f.PseudoValue("status")
		case *http2.RSTStreamFrame, *http2.GoAwayFrame:
			return ""
		}
	}
}

func (s *guardedServer) dial(t *testing.T, c authz.Call, protocol string) *tls.Conn {
	config := s.tlsConfig(c)
	config.NextProtos = []string{protocol}
	conn, err := tls.Dial("tcp", s.address, config)
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	check(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return conn
}

func TestTunnelsMatchNoMethodRuleAndReachNoUndeclaredPort(t *testing.T) {
	s, p := newGuardedServer(t), authz.New("shop", "p", authz.ModeEnforce)
	p.Spec.Rules = []authz.Rule{{
		Name:    "r",
		Sources: []authz.Source{{Workload: &authz.Reference{Namespace: "shop", Name: "web"}}},
		Ports:   []int32{int32(s.ports[0])},
		GRPC:    []authz.GRPCService{{Service: "a.A"}},
	}}
	s.start(t, guard{rules: authz.Rules{p}}, guard{})
	const connect, scheme, path, grpc = ":method=CONNECT", ":scheme=https", ":path=/a.A/M", "content-type=application/grpc"
	for i, port := range []uint16{s.ports[0], s.ports[2]} {
		c, host := authz.Call{Caller: callers[0], Port: port}, fmt.Sprint(i, ":1")
		for _, fields := range [][]string{
			{connect, grpc},
			{connect, path, grpc},
			{connect, scheme, path, grpc},
			{connect, scheme, path, ":protocol=websocket", grpc},
			{connect, scheme, path, ":protocol=bytestream", grpc},
			{connect, scheme, path, ":protocol=connect-udp", grpc},
			{connect, grpc, "upgrade=websocket"},
			{connect, grpc, "x-envoy-original-path=/a.A/M", fmt.Sprint("x-envoy-original-dst-host=127.0.0.1:", s.ports[1])},
		} {
			status := s.sendRaw(t, c, append([]string{":authority=" + host}, fields...)...)
			if t.Log(fields, status); s.accepted.Load() > 0 {
				t.Fatalf("%q to port %d reached the application: status %q", fields, port, status)
			}
		}
		for _, start := range []string{
			"CONNECT " + host + " HTTP/1.1",
			"CONNECT /a.A/M HTTP/1.1",
			"CONNECT " + host + "/a.A/M HTTP/1.1",
			"CONNECT " + host + " HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: websocket",
			"GET /a.A/M HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: CONNECT",
			"GET /a.A/M HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: connect-udp",
		} {
			conn := s.dial(t, c, "http/1.1")
			_, err := fmt.Fprintf(conn, "%s\r\nHost: %s\r\nContent-Type: application/grpc\r\n\r\n", start, host)
			check(t, err)
			status, _ := bufio.NewReader(conn).ReadString('\n')
			if t.Logf("%q %q", start, status); s.accepted.Load() > 0 {
				t.Fatalf("%q to port %d reached the application: %q", start, port, status)
			}
		}
	}
	// Envoy counts a connection before it responds, whereas the application may be late.
	if stats := s.Admin(t, "/stats?filter=upstream_cx_total"); stats == "" || strings.Count(stats, ": 0\n") != strings.Count(stats, "\n") {
		t.Errorf("the sidecar connected to the application:\n%s", stats)
	}
	status := s.sendRaw(t, authz.Call{Caller: callers[0], Port: s.ports[1]}, ":authority=1:1", connect)
	if status != "200" {
		t.Errorf("an allowed tunnel has the status %q", status)
	}
}

func TestTunnelsAreCountedOnceAndWhileOpen(t *testing.T) {
	s := startWithoutRules(t)
	to := func(i int) authz.Call { return s.tunnel(guard{}, callers[0], s.ports[i]) }
	s.connect(t, open, to(0), http.Header{})
	s.connect(t, open, to(0), http.Header{"Content-Type": {"application/grpc"}})
	s.connect(t, closed, to(0), http.Header{})
	s.connect(t, open, to(2), http.Header{})
	websocket := http.Header{"Connection": {"upgrade"}, "Upgrade": {"websocket"}}
	s.send(t, open, authz.Call{Caller: callers[1], Port: s.ports[2], Path: "/chat"}, websocket).Body.Close()
	defer s.send(t, shadow, to(1), http.Header{}).Body.Close()

	caller := authz.FormatCaller("web", callers[0].URI().String())
	chatter := authz.FormatCaller(callers[1].Workload, callers[1].URI().String())
	first, second := fmt.Sprint(s.ports[0]), fmt.Sprint(s.ports[1])
	const end, periodic = "DownstreamEnd", "DownstreamPeriodic"
	want := map[callstats.InboundTag]string{
		{LogType: established.String(), Caller: caller, Path: first}:                    "tunnels 2",
		{LogType: established.String(), Caller: caller, Path: second, Shadow: "denied"}: "tunnels 1",
		{LogType: end, Caller: caller, Path: first, Enforced: "denied"}:                 "tunnels 1",
		{LogType: end, Caller: caller}:                                                  "tunnels 1",
		{LogType: end, Caller: chatter}:                                                 "served 1",
		{Enforced: "denied"}:                                                            "refused 1",
	}
	s.WaitFor(t, time.Minute, func() error {
		got, isOpen := map[callstats.InboundTag]string{}, false
		for line := range strings.Lines(s.Admin(t, "/stats?format=prometheus&filter=^calls")) {
			name, rest, _ := strings.Cut(strings.TrimSpace(line), `{call="`)
			text, count, ok := strings.Cut(rest, `"} `)
			if tag := callstats.ParseInboundTag(text); tag.LogType == periodic {
				isOpen = isOpen || tag.Path == second
			} else if ok {
				got[tag] = strings.TrimPrefix(name, "envoy_calls_inbound_") + " " + count
			}
		}
		if !isOpen || !maps.Equal(got, want) {
			return fmt.Errorf("open: %t, counters: %q, want %q", isOpen, got, want)
		}
		return nil
	})
}
