package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// greedy measures the impact of a client that opens as many streams as it can, subscribes to everything on each, and
// never reads. It reports another client's update latency and the agent's memory. The baseline is the same setup
// without the greedy client.
var greedy = benchmark{names: []string{"greedy-client/others-update", "greedy-client/memory"}, run: runGreedy}

func runGreedy(ctx context.Context, r *runner) ([]result, error) {
	if r.short {
		return measureGreedy(ctx, r, 200, 40)
	}
	return measureGreedy(ctx, r, greedyServices, 80)
}

const greedyServices = 1000

// measureGreedy makes rounds updates without the greedy client, and as many with it.
func measureGreedy(ctx context.Context, r *runner, services, rounds int) ([]result, error) {
	g := &greedyNode{dir: filepath.Join(r.dir, "greedy"), names: serviceNames(services)}
	if err := g.writeOtherPods(); err != nil {
		return nil, err
	}
	if err := g.movePod(); err != nil {
		return nil, err
	}
	a, err := r.startAgent(ctx, g.dir, "--node-name", "n1", "--source", "file:"+g.dir+"/pods", "--http-address", "", "--peer-address", "", "--state-dir", "")
	if err != nil {
		return nil, err
	}
	defer a.stop()
	conn, err := client.Dial(rig.SocketsIn(g.dir).ADS)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	if g.stream, err = client.Open(ctx, conn, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/other"}}); err != nil {
		return nil, err
	}
	defer g.stream.Close()
	if err := g.stream.Subscribe(xds.Endpoint, "prod/"+g.names[0]); err != nil {
		return nil, err
	}
	if err := g.awaitAddress(ctx); err != nil {
		return nil, err
	}
	alone, err := g.measureUpdates(ctx, rounds)
	if err != nil {
		return nil, err
	}
	before, err := a.memory()
	if err != nil {
		return nil, err
	}
	opened, closeAll, err := g.openStreams(ctx)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	beside, err := g.measureUpdates(ctx, rounds)
	if err != nil {
		return nil, err
	}
	after, err := a.memory()
	if err != nil {
		return nil, err
	}
	r.progress("greedy client: %d streams; agent %.0f MB, was %.0f MB; another client's update in %v, was %v", opened, after.peak, before.now, median(beside), median(alone))
	return []result{
		compareMedians("greedy-client/others-update", beside, alone),
		newResult("greedy-client/memory", "MB", after.peak, before.now),
	}, nil
}

// greedyNode is a node whose agent reads pods from files.
type greedyNode struct {
	dir    string
	names  []string
	stream *client.Stream // the well-behaved client's stream
	moved  int            // number of address changes of the first service's pod
}

func (g *greedyNode) address() string { return fmt.Sprintf("10.1.%d.%d", g.moved>>8, g.moved&255) }

// movePod gives the pod of the first service another address.
func (g *greedyNode) movePod() error {
	g.moved++
	return g.write("first.yaml", podManifest("n1", "first", "first", g.address(), 50051, g.names[0]))
}

// writeOtherPods writes a pod for every service except the first.
func (g *greedyNode) writeOtherPods() error {
	var pods strings.Builder
	for i, name := range g.names[1:] {
		pod := fmt.Sprint("pod-", i)
		pods.WriteString(podManifest("n1", pod, pod, fmt.Sprintf("10.2.%d.%d", i>>8, i&255), 50051, name))
	}
	return errors.Join(os.MkdirAll(filepath.Join(g.dir, "pods"), 0o755), g.write("others.yaml", pods.String()))
}

// write atomically replaces a pod manifest.
func (g *greedyNode) write(name, text string) error {
	next := filepath.Join(g.dir, "next")
	return errors.Join(os.WriteFile(next, []byte(text), 0o644), os.Rename(next, filepath.Join(g.dir, "pods", name)))
}

// awaitAddress waits until the other client has the new address.
func (g *greedyNode) awaitAddress(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		got, err := g.stream.Next(ctx)
		if err != nil {
			return err
		}
		for _, r := range got.Resources {
			if strings.Contains(string(r.Body.GetValue()), g.address()) {
				return nil
			}
		}
	}
}

func (g *greedyNode) measureUpdates(ctx context.Context, n int) ([]time.Duration, error) {
	var all []time.Duration
	for range n {
		began := time.Now()
		if err := errors.Join(g.movePod(), g.awaitAddress(ctx)); err != nil {
			return nil, err
		}
		all = append(all, time.Since(began))
	}
	return all, nil
}

// openStreams opens streams until the agent refuses one, and subscribes to everything on each.
func (g *greedyNode) openStreams(ctx context.Context) (opened int, closeAll func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	var conns []*grpc.ClientConn
	closeAll = func() {
		cancel()
		for _, c := range conns {
			_ = c.Close()
		}
	}
	for {
		conn, err := client.Dial(rig.SocketsIn(g.dir).ADS)
		if err != nil {
			closeAll()
			return 0, nil, err
		}
		conns = append(conns, conn)
		s, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx)
		for _, t := range []xds.Type{xds.Cluster, xds.Endpoint, xds.Listener, xds.Route} {
			if err == nil {
				err = s.Send(&discovery.DeltaDiscoveryRequest{Node: &corev3.Node{Id: "prod/greedy"}, TypeUrl: t.URL(), ResourceNamesSubscribe: append([]string{"*"}, g.names...)})
			}
		}
		if err == nil {
			_, err = s.Recv() // the only response that it reads
		}
		if err != nil {
			return opened, closeAll, nil
		}
		opened++
	}
}
