package envoy

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// perDay returns a limit that gains no token during a test.
func perDay(caller, method string, calls uint32) nodecache.RateLimit {
	return nodecache.RateLimit{Caller: caller, Method: method, Calls: calls, Period: 24 * time.Hour}
}

const offeredCalls = 10

// admitted repeats a call, checks the rejections, and returns the number of other responses.
func (s *guardedServer) admitted(t *testing.T, guard int, c authz.Call, header http.Header) (n int) {
	t.Helper()
	for range offeredCalls {
		r := s.send(t, guard, c, header)
		if r.Header.Get(callstats.RejectionHeader) != callstats.RateLimited {
			n++
			r.Body.Close()
			continue
		}
		body, err := io.ReadAll(r.Body)
		check(t, err)
		r.Body.Close()
		status, want, message := strconv.Itoa(r.StatusCode), "429", string(body)
		if c.IsGRPC {
			status, want, message = r.Header.Get("grpc-status"), "8", r.Header.Get("grpc-message")
		} else if r.ProtoMajor == 2 {
			message = r.Header.Get(errorHeader)
		}
		seconds, _ := strconv.Atoi(r.Header.Get("retry-after"))
		if status != want || !strings.Contains(message, c.Caller.URI().String()+") exceeded its rate limit") ||
			seconds < 3600 || r.Header.Get("grpc-retry-pushback-ms") != strconv.Itoa(1000*seconds) ||
			r.Header.Get(noRetryHeader) == "" || r.ProtoMajor == 2 && len(body) > 0 {
			t.Fatalf("%+v: %s %v %s", c, r.Status, r.Header, body)
		}
	}
	return n
}

func TestEachCallerHasABucketForTheFirstMatchingLimit(t *testing.T) {
	limits := []nodecache.RateLimit{
		perDay("shop/web", "a.A/Get", 2),
		perDay("*", "a.A/Get", 3),
		perDay("*", "a.A/*", 0),
		perDay("shop/*", "*", 4),
		perDay("*", "*", 5),
	}
	var most []nodecache.RateLimit // the longest and deepest expression
	long := strings.Repeat("a", annotations.MaxRateLimitsBytes/annotations.MaxRateLimits)
	for i := range annotations.MaxRateLimits {
		most = append(most, perDay(strings.Repeat("n", 63)+"/web", fmt.Sprint(long, i, "/*"), 2))
	}
	most[55], most[63] = perDay("shop/web", "a.A/*", 6), perDay("shop/*", "a.A/*", 7)
	denyAll := authz.Rules{authz.New("shop", "none", authz.ModeEnforce)}
	const usual, largest, denying = 0, 1, 2
	s := newGuardedServer(t)
	s.start(t, guard{limits: limits}, guard{limits: most}, guard{limits: limits, rules: denyAll})

	for _, c := range []struct {
		name          string
		guard, caller int
		kind, path    string
		want          int
	}{
		{"caller and method", usual, 0, "grpc", "/a.A/Get", 2},
		{"with a query", usual, 0, "grpc", "/a.A/Get?a", 0},
		{"another route", usual, 0, "http", "/a.A/Get", 0},
		{"longer account", usual, 1, "grpc", "/a.A/Get", 3},
		{"another caller of that limit", usual, 2, "grpc", "/a.A/Get", 3},
		{"unlimited service", usual, 0, "grpc", "/a.A/GetAll", offeredCalls},
		{"path that leaves the service", usual, 0, "grpc", "/a.A/../b.B/Get", 4},
		{"another method of that limit", usual, 0, "grpc", "/b.B/Put", 0},
		{"longer namespace", usual, 2, "http", "/", 5},
		{"upgrade over HTTP/1.1", usual, 3, "websocket", "/chat", 5},
		{"tunnel to another port", usual, 3, "tunnel", "", offeredCalls},
		{"inner group", largest, 0, "grpc", "/a.A/Get", 6},
		{"last entry", largest, 1, "grpc", "/a.A/Get", 7},
		{"no entry", largest, 2, "grpc", "/a.A/Get", offeredCalls},
		{"denied first", denying, 0, "grpc", "/a.A/Get", offeredCalls},
	} {
		header := http.Header{}
		if c.kind == "websocket" {
			header = http.Header{"Connection": {"upgrade"}, "Upgrade": {"websocket"}}
		}
		call := authz.Call{Caller: callers[c.caller], Port: s.ports[1], Path: c.path, IsGRPC: c.kind == "grpc", Tunnel: c.kind == "tunnel"}
		if got := s.admitted(t, c.guard, call, header); got != c.want {
			t.Errorf("%s: %d calls were not limited, want %d", c.name, got, c.want)
		}
	}
}
