//go:build integration

package detection_test

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	port = 50051

	say       = "/shop.Cart/Say"
	think     = "/shop.Cart/Think"
	download  = "/shop.Cart/Download"
	upload    = "/shop.Cart/Upload"
	idleWatch = "/shop.Cart/Watch"
)

// serve answers gRPC and HTTP/1.1 on one port, with the pod's name. Downloads and watches end when end is closed.
func serve(t *testing.T, p *testbed.TLSPod, end <-chan struct{}) {
	name := p.Pod.Name
	calls := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		return handle(s, name, end)
	}))
	server := &http.Server{Protocols: &http.Protocols{}}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			calls.ServeHTTP(w, r)
		} else {
			fmt.Fprint(w, name)
		}
	})
	listener := rig.Listen(t, p.Network, fmt.Sprint(p.IP, ":", port))
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() {
		server.Close()
		calls.Stop()
	})
	p.SetReady()
}

// handle serves one call. The request of a download has the size of its messages and the gap between them.
func handle(s grpc.ServerStream, name string, end <-chan struct{}) error {
	var request wrapperspb.StringValue
	if err := s.RecvMsg(&request); err != nil {
		return err
	}
	var size int
	var next <-chan time.Time
	switch method, _ := grpc.MethodFromServerStream(s); method {
	case say:
		return s.SendMsg(wrapperspb.String(name))
	case think:
		time.Sleep(300*time.Millisecond + rand.N(400*time.Millisecond))
		return s.SendMsg(wrapperspb.String(name))
	case upload:
		for {
			if err := s.RecvMsg(&request); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
		}
	case download:
		var gap time.Duration
		if _, err := fmt.Sscan(request.Value, &size, &gap); err != nil {
			return err
		}
		next = time.Tick(gap)
	}
	for {
		if err := s.SendMsg(wrapperspb.String(strings.Repeat("x", size))); err != nil {
			return err
		}
		select {
		case <-next:
		case <-end:
			return nil
		case <-s.Context().Done():
			return s.Context().Err()
		}
	}
}
