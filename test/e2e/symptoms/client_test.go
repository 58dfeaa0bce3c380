//go:build integration

package symptoms_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// clientEnv makes the test binary the application's client. Its value is a [clientProcess].
const clientEnv = "SYMPTOMS_CLIENT"

// callInterval is the pause between a worker's calls.
const callInterval = 200 * time.Millisecond

// clientConfig is what a user configures in the client.
type clientConfig struct {
	Host         string
	Port         int
	DialsSidecar bool
	UsesTLS      bool
	Method       string
	Deadline     time.Duration
	Workers      int
	// IsWatch makes each call a stream that the client renews at its deadline.
	IsWatch bool
	// Sizes are in bytes. 0 means the default.
	RequestSize, MetadataSize, MaxResponseSize int
}

type clientProcess struct {
	clientConfig
	IsProxyless bool
	// Address is what the client connects to, unless it is proxyless. It is empty if DNS does not know the host.
	Address string
}

// result is the client's record of one call.
type result struct {
	Start, End time.Time
	Error      string // empty if the call succeeded
	// WasSent is false if the client had no connection for the call.
	WasSent bool
	// IsDirect is set if the call did not go through a sidecar.
	IsDirect bool
}

// runClient makes calls until its standard input ends, and prints their results.
func runClient(text string) {
	var c clientProcess
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		log.Fatal(err)
	}
	conn, err := c.dial()
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	running, stop := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	for range c.Workers {
		workers.Go(func() {
			for running.Err() == nil {
				line, _ := json.Marshal(c.call(conn)) // a result can always be encoded
				fmt.Println(string(line))
				time.Sleep(callInterval)
			}
		})
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	stop()
	workers.Wait()
}

func (c *clientProcess) dial() (*grpc.ClientConn, error) {
	security := insecure.NewCredentials()
	if c.UsesTLS {
		security = credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})
	}
	const defaultMaxResponseSize = 4 << 20
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(security),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(cmp.Or(c.MaxResponseSize, defaultMaxResponseSize))),
	}
	target := fmt.Sprint(c.Host, ":", c.Port)
	if c.IsProxyless {
		return grpc.NewClient("xds:///"+target, options...)
	}
	connect := func(ctx context.Context, _ string) (net.Conn, error) {
		if c.Address == "" {
			return nil, &net.DNSError{Err: "no such host", Name: c.Host, IsNotFound: true}
		}
		return (&net.Dialer{}).DialContext(ctx, "tcp", c.Address)
	}
	return grpc.NewClient("passthrough:///"+target, append(options, grpc.WithContextDialer(connect))...)
}

func (c *clientProcess) call(conn *grpc.ClientConn) result {
	ctx, cancel := context.WithTimeout(context.Background(), c.Deadline)
	defer cancel()
	if c.MetadataSize > 0 {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", strings.Repeat("x", c.MetadataSize))
	}
	r := result{Start: time.Now()}
	request := wrapperspb.String(strings.Repeat("x", c.RequestSize))
	var ends peer.Peer
	var err error
	if c.IsWatch {
		err = watch(ctx, conn, c.Method, request, grpc.Peer(&ends))
	} else {
		err = conn.Invoke(ctx, c.Method, request, &wrapperspb.StringValue{}, grpc.Peer(&ends))
	}
	r.End = time.Now()
	if err != nil {
		r.Error = fmt.Sprint(status.Code(err), ": ", status.Convert(err).Message())
	}
	local, isTCP := ends.LocalAddr.(*net.TCPAddr)
	r.WasSent = isTCP
	r.IsDirect = isTCP && !local.IP.IsLoopback()
	return r
}

// watch succeeds if the stream delivers a message, and lasts until the client's deadline.
func watch(ctx context.Context, conn *grpc.ClientConn, method string, request any, option grpc.CallOption) error {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method, option)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(request); err != nil {
		return err
	}
	if err := stream.RecvMsg(&wrapperspb.StringValue{}); err != nil {
		return err
	}
	for err == nil {
		err = stream.RecvMsg(&wrapperspb.StringValue{})
	}
	const precision = 100 * time.Millisecond // the server has the deadline too, and may end the stream first
	if deadline, _ := ctx.Deadline(); time.Until(deadline) < precision {
		return nil
	}
	return err
}
