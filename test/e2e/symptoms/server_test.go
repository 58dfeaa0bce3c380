//go:build integration

package symptoms_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// serverMessage is the status message of the calls that a server fails.
const serverMessage = "the session store said no"

// server is a pod of the Deployment cart.
type server struct {
	*testbed.TLSPod
	template serverTemplate
	runtime  atomic.Pointer[serverRuntime]
	stop     func() // nil unless the process runs
}

// applyServers replaces the servers if their template has changed: it starts the new pods before it stops the old.
func (w *world) applyServers(old *spec) {
	s := w.applied
	var outdated []*server
	if s.replicas != old.replicas || !reflect.DeepEqual(s.server, old.server) {
		outdated = w.servers
		w.servers = nil
		w.revisions++
		for i := range s.replicas {
			port := corev1.ContainerPort{Name: s.server.portName, ContainerPort: targetPort}
			pod := w.startPod(fmt.Sprintf("cart-%d-%c", w.revisions, 'a'+i), s.server.podTemplate, port)
			w.servers = append(w.servers, &server{TLSPod: pod, template: s.server})
		}
	}
	for i, server := range w.servers {
		runtime := s.runtime
		if runtime.onlyOnePod && i > 0 {
			runtime = serverRuntime{}
		}
		w.applyRuntime(server, runtime)
	}
	for _, server := range outdated {
		w.API.Terminate(w.T, server.Pod)
	}
	w.syncEndpoints()
	if len(outdated) > 0 {
		const preStopSleep = 2 * time.Second
		time.Sleep(preStopSleep)
	}
	for _, server := range outdated {
		server.exit()
		w.removePod(server.TLSPod)
	}
}

func (w *world) applyRuntime(s *server, runtime serverRuntime) {
	s.runtime.Store(&runtime)
	if runtime.hasExited {
		s.exit()
	} else if s.stop == nil {
		w.startServer(s)
	}
	s.Pod = w.API.SetReady(w.T, s.Pod, !runtime.isUnready, s.IP)
}

func (s *server) exit() {
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
}

func (s *server) isReady() bool { return !s.runtime.Load().isUnready }

func (w *world) startServer(s *server) {
	address := fmt.Sprint(s.template.listenHost, ":", s.template.listenPort)
	options := w.serverOptions(s)
	must(w.T, s.Network.Do(func() error {
		if s.template.protocol == http1 {
			return s.serveHTTP(address)
		}
		sample, err := demo.StartSample(s.Pod.Name, address, []string{s.template.grpcService}, options...)
		if err == nil {
			s.stop = sample.Stop
		}
		return err
	}))
	w.T.Cleanup(s.exit)
}

func (s *server) serveHTTP(address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: http.NotFoundHandler(), ReadHeaderTimeout: testbed.Timeout}
	go func() { _ = server.Serve(listener) }() // returns on Close
	s.stop = func() { server.Close() }
	return nil
}

func (w *world) serverOptions(s *server) []grpc.ServerOption {
	template := s.template
	options := []grpc.ServerOption{
		grpc.UnaryInterceptor(s.interceptCall),
		grpc.StreamInterceptor(s.interceptStream),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: template.maxConnectionAge}),
	}
	if template.protocol == tlsGRPC {
		certificate := harness.NewAuthority(w.T).Issue(w.T, nil, "cart.shop")
		options = append(options, grpc.Creds(credentials.NewServerTLSFromCert(certificate)))
	}
	if template.maxRequestBytes > 0 {
		options = append(options, grpc.MaxRecvMsgSize(template.maxRequestBytes))
	}
	if template.maxMetadataBytes > 0 {
		options = append(options, grpc.MaxHeaderListSize(uint32(template.maxMetadataBytes)))
	}
	return options
}

func (s *server) interceptCall(
	ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	runtime := s.runtime.Load()
	select {
	case <-time.After(runtime.delay):
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if runtime.code != codes.OK {
		return nil, status.Error(runtime.code, serverMessage)
	}
	return handle(ctx, request)
}

func (s *server) interceptStream(
	service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	if s.template.noReflection {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	return handle(service, stream)
}
