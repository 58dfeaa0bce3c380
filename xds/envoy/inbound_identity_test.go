package envoy

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// identityServer is a strict pod on whose gRPC port the test accepts the connections.
type identityServer struct {
	*guardedServer
	listener *net.TCPListener
}

// withIdentityServers runs a test for both implementations: the module's identity.c, and identity.lua.
func withIdentityServers(t *testing.T, test func(*testing.T, identityServer)) {
	t.Run("module", func(t *testing.T) { test(t, startIdentityServer(t, false)) })
	t.Run("Lua", func(t *testing.T) { test(t, startIdentityServer(t, true)) })
}

func startIdentityServer(t *testing.T, lacksModule bool) identityServer {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	t.Cleanup(func() { l.Close() })
	s := identityServer{newGuardedServer(t), l}
	s.ports[0] = uint16(l.Addr().(*net.TCPAddr).Port)
	s.lacksModule = lacksModule
	s.start(t, guard{})
	return s
}

// The ways into a tunnel.
const byRaw, afterSilence, byConnect = "raw", "silent", "CONNECT"

// open returns both ends of a tunnel that has carried the first bytes.
func (s identityServer) open(t *testing.T, way string, caller mtls.Identity, first string) (client *tls.Conn, server net.Conn) {
	t.Helper()
	accept := func() {
		var err error
		check(t, s.listener.SetDeadline(time.Now().Add(time.Minute)))
		server, err = s.listener.Accept()
		check(t, err)
		t.Cleanup(func() { server.Close() })
		check(t, server.SetDeadline(time.Now().Add(time.Minute)))
	}
	if c := (authz.Call{Caller: caller, Port: s.ports[0]}); way == byConnect {
		client = s.dial(t, c, "http/1.1")
		fmt.Fprintf(client, "CONNECT 0:1 HTTP/1.1\r\nHost: 0:1\r\n%s: forged\r\n\r\n", identityHeader)
	} else {
		client = s.dialRaw(t, 0, c)
	}
	if way != byRaw {
		accept()
	}
	for i := range len(first) {
		fmt.Fprint(client, first[i:i+1])
		time.Sleep(time.Millisecond) // lets Envoy read each byte separately
	}
	if way == byRaw {
		accept()
	}
	got := make([]byte, len(first))
	if _, err := io.ReadFull(server, got); string(got) != first {
		t.Fatalf("the server received %q, want %q: %v", got, first, err)
	}
	return client, server
}

func TestNothingFollowsAnInvalidHeaderBlock(t *testing.T) {
	withIdentityServers(t, checkInvalidHeaderBlocks)
}

func checkInvalidHeaderBlocks(t *testing.T, s identityServer) {
	frame := func(kind http2.FrameType, flags http2.Flags, id uint32, payload string) string {
		var out strings.Builder
		check(t, http2.NewFramer(&out, nil).WriteRawFrame(kind, flags, id, []byte(payload)))
		return out.String()
	}
	const end, forged = http2.FlagHeadersEndHeaders, "\x00\x17" + identityHeader + "\x05admin"
	want := frame(http2.FrameContinuation, 0, 0, "")
	for name, invalid := range map[string]string{
		"truncated value":    frame(http2.FrameHeaders, end, 1, "\x00\x01a\x7f\x01"),
		"truncated name":     frame(http2.FrameHeaders, end, 1, forged[:9]),
		"long integer":       frame(http2.FrameHeaders, end, 1, "\x0f\x80\x80\x80\x80\x80\x00\x00"),
		"excess padding":     frame(http2.FrameHeaders, end|http2.FlagHeadersPadded, 1, "\xff"+forged),
		"stray continuation": frame(http2.FrameContinuation, end, 1, forged),
		"interrupted block":  frame(http2.FrameHeaders, 0, 1, forged) + frame(http2.FrameData, 0, 1, ""),
		"endless block": frame(http2.FrameHeaders, 0, 1, "") +
			strings.Repeat(frame(http2.FrameContinuation, 0, 1, strings.Repeat("\x82", 16000)), 70),
	} {
		client, server := s.open(t, byRaw, callers[0], http2.ClientPreface)
		fmt.Fprint(client, invalid, frame(http2.FrameHeaders, end, 3, forged))
		if !s.lacksModule { // the module resets the tunnel
			if got, err := io.ReadAll(server); len(got) > 0 || !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("%s: the server received %.100q and %v, want only a reset", name, got, err)
			}
			continue
		}
		got := make([]byte, len(want))
		_, err := io.ReadFull(server, got)
		check(t, err)
		fmt.Fprint(client, frame(http2.FrameHeaders, end, 5, forged))
		check(t, client.CloseWrite())
		if rest, _ := io.ReadAll(server); string(got)+string(rest) != want {
			t.Errorf("%s: the server received %q and %.100q", name, got, rest)
		}
	}
}
