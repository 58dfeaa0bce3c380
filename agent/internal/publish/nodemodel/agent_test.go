//go:build integration

package nodemodel_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/collect"
	callmetrics "github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// identityWait is how long a sidecar waits for its address to be reported before the agent serves it regardless.
const identityWait = 20 * time.Second

// agent has the components that the invariants depend on. Keep their wiring the same as in agent/agent.go and
// agent/readiness.go, which need real sockets and therefore cannot run in virtual time.
type agent struct {
	source     *kube.Cluster
	directory  *nodecache.Directory
	publisher  *publish.Publisher
	calls      *callmetrics.Receiver
	metrics    *prometheus.Registry
	components []any
	stop       func()
}

// machine is what an agent runs on.
type machine struct {
	t          *testing.T
	api        http.RoundTripper
	kernel     *kernelMaps
	controller *controller
	socket     *socket
	checkpoint nodecache.SavedPods
	collects   bool // the agent discovers the gRPC services that pods declare
}

// Limits that a history reaches.
const callSeries, preloadedBackends = 240, 4

func startAgent(w machine) *agent {
	log, metrics := slog.New(slog.DiscardHandler), prometheus.NewRegistry()
	if *agentLog {
		log = slog.New(slog.NewTextHandler(w.t.Output(), nil))
	}
	directory := nodecache.New(nodecache.Options{})
	store := kube.NewStore(directory, log)
	store.SetLocalNode(nodeName)
	source, err := kube.NewCluster(&rest.Config{Host: "http://api.invalid", Transport: w.api}, "test", store, log)
	if err != nil {
		w.t.Fatal(err)
	}
	source.Resume(w.checkpoint)
	stages := syncstate.New(source, store)

	onNode := kernel.Options{
		Node:      nodeName,
		Directory: directory,
		Store:     store,
		Health:    &health.Registry{},
		Logger:    log,
		Programs:  w.kernel,
	}
	redirection := kernel.NewRedirection(onNode, "")
	strict := kernel.NewStrict(onNode, stages, redirection)
	issuer := certificates.NewIssuer(w.controller, log, metrics)
	scheduler := schedule.New(schedule.Options{})
	var publisher *publish.Publisher
	server := ads.New(ads.Options{
		View: func(client ads.ClientInfo) (ads.View, error) {
			v, err := publisher.View(client)
			if err == nil {
				strict.TrackSidecar(client, &v)
			}
			return v, err
		},
		Joined: func(node *corev3.Node, caller ads.Caller) {
			redirection.AllowClient(node, caller)
			strict.AddClient(node, caller)
		},
		IdentityWait: identityWait,
		Logger:       log,
	})
	publisher, err = publish.New(publish.Options{
		Directory:     directory,
		Store:         store,
		Server:        server,
		Scheduler:     scheduler,
		Dependencies:  learn.New(nil, time.Now()),
		Stages:        stages,
		Certificates:  issuer,
		Strict:        strict,
		UnknownSocket: "/run/unknown.sock",
		Logger:        log,
		Metrics:       metrics,
	}, resources.Options{
		Here: nodeName, Destination: redirection.Destination, Number: redirection.Number, MaxPreloadedBackends: preloadedBackends,
	})
	if err != nil {
		w.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	var holding notify.Flag
	holding.Set(true)
	await := func(c <-chan struct{}) bool {
		select {
		case <-c:
		case <-ctx.Done():
		}
		return ctx.Err() == nil
	}
	receiver := callmetrics.New(callmetrics.Options{
		Node:          nodeName,
		ClusterDomain: resources.DefaultClusterDomain,
		Directory:     directory,
		Store:         store,
		Stages:        stages,
		Authorize:     func(context.Context) error { return nil },
		Destination:   redirection.Destination,
		Series:        callSeries,
		Health:        onNode.Health,
		Logger:        log,
		Metrics:       metrics,
	})
	collector := collect.New(collect.Options{
		Directory: directory, Scheduler: scheduler, Node: nodeName, Logger: log, Dial: bubble.DialTCP,
	})
	if w.collects {
		running.Go(func() { scheduler.Run(ctx) })
		running.Go(func() { collector.Run(ctx) })
	}
	running.Go(func() { receiver.Run(ctx, &holding) })
	running.Go(func() {
		for notify.Sleep(ctx, 30*time.Second) {
			directory.Expire(time.Now())
			store.Expire(time.Now())
			publisher.LearnDependencies(time.Now())
		}
	})
	running.Go(func() { _ = source.Run(ctx) })
	running.Go(func() { publisher.Run(ctx, stages.Listed()) })
	running.Go(func() { issuer.Run(ctx) })
	running.Go(func() { strict.Run(ctx) })
	running.Go(func() { redirection.Run(ctx, publisher, &holding, stages.Ready()) })
	running.Go(func() {
		if !await(stages.Listed()) || !await(redirection.Started()) {
			return
		}
		publisher.PublishChanges()
		strict.Sync()
		server.SetReady()
		stages.MarkReady()
		if await(stages.CaughtUp()) {
			publisher.PublishChanges()
			publisher.MarkSynced()
		}
	})
	g := ads.NewGRPCServer(server,
		append(callmetrics.ServerOptions(), grpc.Creds(ads.Credentials(authenticator{store})), grpc.WaitForHandlers(true))...)
	receiver.Register(g)
	l := w.socket.listen()
	running.Go(func() { _ = g.Serve(l) })
	components := []any{source, publisher, receiver, collector, redirection, strict}
	return &agent{source, directory, publisher, receiver, metrics, components, sync.OnceFunc(func() {
		cancel()
		g.Stop()
		running.Wait()
		strict.Close()
	})}
}

// peer is what the kernel knows about a sidecar's process.
type peer struct {
	namespace, name, uid string
	network              uint64
	addr                 netip.Addr
}

// authenticator follows the cgroup method of bpf/identity: the agent must know the pod, and with its current address.
type authenticator struct{ store *kube.Store }

func (a authenticator) Prove(conn net.Conn) ads.Caller {
	from := conn.(peerConn).peer
	caller := ads.Caller{Identity: ads.Identity{Method: "none"}, Network: from.network, Pending: true}
	if r := a.store.WithUID(from.uid); r != nil && r.Addr == from.addr {
		caller.Identity, caller.Pending = ads.Identity{Pod: r.String(), Method: "cgroup"}, false
	}
	return caller
}

type peerConn struct {
	net.Conn
	peer peer
}

// socket is the node's ADS socket, in memory.
type socket struct {
	listener atomic.Pointer[bubble.PipeListener] // of the latest agent
}

func (s *socket) listen() net.Listener {
	l := bubble.NewPipeListener(&net.UnixAddr{Net: "unix", Name: "ads.sock"})
	s.listener.Store(l)
	return l
}

func (s *socket) dial(from peer) (net.Conn, error) {
	client, server := net.Pipe()
	if err := s.listener.Load().Offer(context.Background(), peerConn{server, from}); err != nil {
		return nil, err
	}
	return client, nil
}
