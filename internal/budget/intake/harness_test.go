package intake_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const patience = time.Minute

// server is an ADS server with a budget. It has a socket for each pod, which stands for authentication.
type server struct {
	t       *testing.T
	ads     *ads.Server
	budget  *intake.Budget
	grpc    *grpc.Server
	dir     string
	sockets map[string]string // by pod
}

type podListener struct {
	net.Listener
	pod string
}

type podConn struct {
	net.Conn
	pod string
}

func (l podListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return podConn{conn, l.pod}, err
}

type bySocket struct{}

func (bySocket) Prove(conn net.Conn) ads.Caller {
	return ads.Caller{Identity: ads.Identity{Pod: conn.(podConn).pod, Method: "netns"}}
}

func newServer(t *testing.T, budget *intake.Budget) *server {
	credentials := intake.Credentials{
		TransportCredentials: ads.Credentials(bySocket{}),
		Budget:               budget,
		Tenant:               func(ctx context.Context) intake.Tenant { return intake.TenantOf(ads.CallerOf(ctx).Pod, "") },
	}
	s := &server{t: t, ads: ads.New(ads.Options{}), budget: budget, dir: t.TempDir(), sockets: map[string]string{}}
	s.grpc = ads.NewGRPCServer(s.ads, append(credentials.ServerOptions(), grpc.StaticStreamWindowSize(256<<10))...)
	s.ads.SetReady()
	t.Cleanup(func() {
		s.grpc.Stop()
		rig.Until(t, patience, "everything is refunded", func() bool { return budget.IsEmpty() })
	})
	return s
}

// socket returns the path at which a pod connects. An empty pod is not authenticated.
func (s *server) socket(pod string) string {
	if s.sockets[pod] == "" {
		s.sockets[pod] = filepath.Join(s.dir, string(rune('a'+len(s.sockets)%26))+string(rune('a'+len(s.sockets)/26)))
		l, err := net.Listen("unix", s.sockets[pod])
		if err != nil {
			s.t.Fatal(err)
		}
		go func() { _ = s.grpc.Serve(podListener{l, pod}) }()
	}
	return s.sockets[pod]
}

func (s *server) publish(t xds.Type, version string, size int, names ...string) {
	var u xds.Update
	for _, name := range names {
		r := xds.Resource{ID: xds.ID{Type: t, Name: name}, Body: &anypb.Any{Value: make([]byte, size)}}
		u.Set = append(u.Set, r.WithVersion(version))
	}
	s.ads.Publish(u)
}

type deltaStream = discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesClient

// open starts a stream of a well-behaved client on a new connection, and sends its first request.
func (s *server) open(socket, nodeID string, first *discovery.DeltaDiscoveryRequest) (deltaStream, error) {
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	s.t.Cleanup(func() { cancel(); _ = conn.Close() })
	stream, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx)
	if err != nil {
		return nil, err
	}
	first.Node = &corev3.Node{Id: nodeID}
	return stream, stream.Send(first)
}

// rawConn is a client that writes frames, whatever the server replies. It takes almost no memory.
type rawConn struct {
	net.Conn
	framer *http2.Framer
	lastID uint32
	pongs  chan struct{} // closed with the connection

	isInHeaders bool // no other frame may follow
}

// dial connects a raw client that grants the given window to each response.
func (s *server) dial(pod string, window uint32) *rawConn {
	conn, err := net.Dial("unix", s.socket(pod))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(patience))
	c := &rawConn{Conn: conn, framer: http2.NewFramer(conn, conn), pongs: make(chan struct{}, 1)}
	_, _ = io.WriteString(conn, http2.ClientPreface)
	_ = c.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window})
	_ = c.framer.WriteWindowUpdate(0, 1<<30)
	go func() {
		defer close(c.pongs)
		for {
			frame, err := c.framer.ReadFrame()
			if err != nil {
				return
			}
			if f, ok := frame.(*http2.SettingsFrame); ok && f.IsAck() {
				c.pongs <- struct{}{}
			}
		}
	}()
	<-c.pongs
	return c
}

// flush waits until the server has read all frames, or has closed the connection.
func (c *rawConn) flush() {
	_ = c.framer.WriteSettings()
	<-c.pongs
}

func headerBlock(method string, extra ...hpack.HeaderField) []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, f := range append([]hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "http"},
		{Name: ":authority", Value: "agent"},
		{Name: ":path", Value: method},
		{Name: "content-type", Value: "application/grpc"},
	}, extra...) {
		_ = encoder.WriteField(f)
	}
	return block.Bytes()
}

func (c *rawConn) writeHeaders(block []byte, isComplete bool) {
	c.lastID = (c.lastID + 1) | 1
	rest := bytes.NewBuffer(block)
	fragment := rest.Next(16 << 10)
	err := c.framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID:      c.lastID,
		BlockFragment: fragment,
		EndHeaders:    isComplete && rest.Len() == 0,
	})
	for err == nil && rest.Len() > 0 {
		fragment = rest.Next(16 << 10)
		err = c.framer.WriteContinuation(c.lastID, isComplete && rest.Len() == 0, fragment)
	}
}

var deltaHeaders = headerBlock(discovery.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName)

// writeData writes to the last stream.
func (c *rawConn) writeData(data []byte, frameSize int) {
	var frames bytes.Buffer
	framer := http2.NewFramer(&frames, nil)
	for rest := bytes.NewBuffer(data); rest.Len() > 0; {
		_ = framer.WriteData(c.lastID, false, rest.Next(frameSize))
	}
	_, _ = c.Write(frames.Bytes())
}

func prefix(length int) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(length)) }

// request opens a stream with one request.
func (c *rawConn) request(r *discovery.DeltaDiscoveryRequest) {
	data, _ := proto.Marshal(r)
	c.writeHeaders(deltaHeaders, true)
	c.writeData(append(prefix(len(data)), data...), 16<<10)
}

// liveBytes returns the heap and the stacks in use.
func liveBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}
