package intake_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
)

func names(n int, stem string) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprint(stem, i)
	}
	return list
}

func subscribe(nodeID string, t xds.Type, names ...string) *discovery.DeltaDiscoveryRequest {
	return &discovery.DeltaDiscoveryRequest{Node: &corev3.Node{Id: nodeID}, TypeUrl: t.URL(), ResourceNamesSubscribe: names}
}

// neighbor is what a client does on one connection. Together, its connections would take several times the share.
type neighbor struct {
	name        string
	connections int
	window      uint32
	do          func(s *server, c *rawConn, nodeID string)
}

func incomplete(frameSize, bytes, streams int) func(*server, *rawConn, string) {
	data := append(prefix(intake.MaxMessage), make([]byte, bytes)...)
	return func(_ *server, c *rawConn, _ string) {
		for range streams {
			c.writeHeaders(deltaHeaders, true)
			c.writeData(data, frameSize)
		}
	}
}

func withHeaders(streams int, isComplete bool, fields ...hpack.HeaderField) func(*server, *rawConn, string) {
	block := headerBlock(discovery.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName, fields...)
	return func(_ *server, c *rawConn, _ string) {
		for range streams {
			c.writeHeaders(block, isComplete)
		}
		if !isComplete {
			c.isInHeaders = true
		}
	}
}

func neighbors() []neighbor {
	repeated := slices.Repeat([]hpack.HeaderField{{Name: "fingerpost-a-bin", Value: strings.Repeat("a", 3000)}}, 50)
	return []neighbor{
		{"idle connections", 600, 0, func(*server, *rawConn, string) {}},
		{"idle streams", 100, 0, withHeaders(15, true)},
		{"subscribed streams", 100, 1 << 20, func(_ *server, c *rawConn, id string) {
			for range 10 {
				c.request(subscribe(id, xds.Endpoint, "small"))
			}
		}},
		{"compressed headers", 100, 0, withHeaders(2, true, repeated...)},
		{"incomplete headers", 300, 0, withHeaders(1, false, repeated...)},
		{"a long header", 30, 0, withHeaders(1, true, hpack.HeaderField{Name: "a", Value: strings.Repeat("~", 1<<20)})},
		{"incomplete messages", 100, 0, incomplete(16<<10, 200<<10, 1)},
		{"frames that waste buffers", 100, 0, incomplete(4<<10+1, 60<<10, 1)},
		{"frames of one byte", 40, 0, incomplete(1, 4<<10, 1)},
		{"unknown names", 100, 1 << 20, func(_ *server, c *rawConn, id string) {
			c.request(subscribe(id, xds.Endpoint, names(3000, strings.Repeat("x", 40))...))
		}},
		{"node metadata", 60, 1 << 20, func(_ *server, c *rawConn, id string) {
			r := subscribe(id, xds.Endpoint, "small")
			list, _ := structpb.NewList(slices.Repeat([]any{true}, 5000))
			r.Node.Metadata = &structpb.Struct{Fields: map[string]*structpb.Value{"a": structpb.NewListValue(list)}}
			c.request(r)
		}},
		{"unread versions of a resource", 60, 0, func(s *server, c *rawConn, id string) {
			s.publish(xds.Route, id, 512<<10, "large")
			c.request(subscribe(id, xds.Route, "large"))
		}},
	}
}

func TestNeighborTakesOnlyItsShare(t *testing.T) {
	const share = 8 << 20
	for _, n := range neighbors() {
		for _, isAuthenticated := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, authenticated=%t", n.name, isAuthenticated), func(t *testing.T) {
				s := newServer(t, intake.NewSmallBudget(share))
				s.publish(xds.Endpoint, "1", 100, "small")
				running := expectServed(t, s, "shop/running")
				before := liveBytes()
				for i := range n.connections {
					pod, nodeID := fmt.Sprint("tenant/p", i%10), fmt.Sprint("tenant/p", i)
					if !isAuthenticated {
						pod, nodeID = "", fmt.Sprint("invented", i, "/p")
					}
					c := s.dial(pod, n.window)
					n.do(s, c, nodeID)
					if !c.isInHeaders {
						c.flush()
					}
				}
				// The clients in this process have a goroutine and a buffer for each open connection.
				grown := liveBytes() - before
				t.Logf("%d KiB live, %d KiB charged", grown>>10, s.budget.Used()>>10)
				if grown > share*3/2 {
					t.Errorf("the neighbor takes %d KiB, and its share is %d KiB", grown>>10, share>>10)
				}
				if s.budget.Used() < share/4 {
					t.Error("the neighbor has not filled its share")
				}
				if s.budget.Used() > share/2 && !s.budget.Loaded.IsSet() {
					t.Error("the budget does not report its load")
				}
				expectServed(t, s, "shop/new")
				s.publish(xds.Endpoint, "2", 100, "small")
				if _, err := running.Recv(); err != nil {
					t.Errorf("a running client got no update: %v", err)
				}
			})
		}
	}
}

// expectServed connects a pod, and acknowledges its first response.
func expectServed(t *testing.T, s *server, pod string) deltaStream {
	t.Helper()
	stream, err := s.open(s.socket(pod), pod, subscribe("", xds.Endpoint, "small"))
	if err == nil {
		err = acknowledge(stream, 1)
	}
	if err != nil {
		t.Fatalf("%s is not served: %v", pod, err)
	}
	return stream
}

// acknowledge accepts responses until they have had n resources.
func acknowledge(stream deltaStream, n int) error {
	for n > 0 {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		n -= len(r.GetResources())
		_ = stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: r.GetTypeUrl(), ResponseNonce: r.GetNonce()})
	}
	return nil
}

func TestRefusalNamesTheNamespaceTheLimitAndTheRemedy(t *testing.T) {
	s := newServer(t, intake.NewSmallBudget(8<<20))
	stream, _ := s.open(s.socket("tenant/a"), "tenant/a", subscribe("", xds.Endpoint, names(120_000, "a")...))
	_, err := stream.Recv()
	for _, want := range []string{"namespace tenant", "8 MiB", "memory limit"} {
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNamespaceCannotDoubleItsShareByNotAuthenticating(t *testing.T) {
	const share = 2 << 20
	for _, pods := range [][]string{{"", "tenant/a"}, {"tenant/a", ""}} {
		s := newServer(t, intake.NewSmallBudget(share))
		for _, pod := range pods {
			for range 60 {
				s.dial(pod, 0)
			}
		}
		if used := s.budget.Used(); used > share*4/3 {
			t.Errorf("%q use %d KiB", pods, used>>10)
		}
	}
}

func TestLargestTenantGivesWay(t *testing.T) {
	for name, tt := range map[string]struct {
		neighbors []string
		pod       string
	}{
		"at the total":           {[]string{"a/p", "b/p", "c/p", ""}, "shop/web"},
		"without authentication": {[]string{""}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newServer(t, intake.NewSmallBudget(2<<20))
			s.publish(xds.Endpoint, "1", 100, "small")
			for _, pod := range tt.neighbors {
				for range 100 {
					s.dial(pod, 0)
				}
			}
			stream, err := s.open(s.socket(tt.pod), "shop/web", subscribe("", xds.Endpoint, "small"))
			if err == nil {
				err = acknowledge(stream, 1)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestUnsentResourceIsChargedOnceForAllClients(t *testing.T) {
	s := newServer(t, intake.NewSmallBudget(8<<20))
	s.publish(xds.Route, "1", 1<<20, "large")
	const clients = 20
	for i := range clients {
		pod := fmt.Sprint("shop/web-", i)
		s.dial(pod, 0).request(subscribe(pod, xds.Route, "large"))
	}
	rig.Until(t, patience, "all responses are queued", func() bool {
		queued := slices.DeleteFunc(s.ads.Clients(), func(c ads.Client) bool { return c.Types[xds.Route.String()].Sent == "" })
		return len(queued) == clients && s.budget.Used() > 2<<20
	})
	if used := s.budget.Used(); used > 4<<20 {
		t.Errorf("%d KiB are charged", used>>10)
	}
}
