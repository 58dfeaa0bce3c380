//go:build integration

package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"testing"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// TestMain runs the ADS clients when a benchmark re-executes the test binary.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "clients" {
		if err := runChild(context.Background(), os.Args[1:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// serveClients serves the ADS server to clients in another process.
func serveClients(b *testing.B, a *ads.Server, c *testCluster, opts ...grpc.ServerOption) (path string) {
	path = filepath.Join(b.TempDir(), "ads.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		b.Fatal(err)
	}
	g := ads.NewGRPCServer(a, opts...)
	var served sync.WaitGroup
	served.Go(func() { _ = g.Serve(l) })
	b.Cleanup(func() { g.Stop(); served.Wait() })
	if c.clients, err = startClients(context.Background()); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.clients.stop)
	return path
}

// BenchmarkConnect connects 110 clients concurrently to an in-process ADS server with 1,000 services of ten pods each.
// The clients run in a subprocess, so CPU time and allocations cover only the server.
func BenchmarkConnect(b *testing.B) {
	const clients = 110
	defer debug.SetGCPercent(debug.SetGCPercent(40)) // the agent's
	c := &testCluster{services: 1000, each: 10}
	a := ads.New(ads.Options{})
	size := 0
	for i := range c.services {
		var addrs []netip.AddrPort
		for e := range c.each {
			addrs = append(addrs, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(e), byte(i >> 8), byte(i)}), 8080))
		}
		c, err := xds.NewResource(xds.ID{Type: xds.Cluster, Name: clusterName(i)}, newCluster(clusterName(i)))
		if err != nil {
			b.Fatal(err)
		}
		e, err := xds.NewResource(xds.ID{Type: xds.Endpoint, Name: clusterName(i)}, newCLA(clusterName(i), addrs))
		if err != nil {
			b.Fatal(err)
		}
		size += len(c.Delta) + len(e.Delta)
		a.Publish(xds.Update{Set: []*xds.Resource{c, e}})
	}
	a.SetReady()
	path := serveClients(b, a, c)
	var spent, allocated, objects, took float64
	for range b.N {
		runtime.GC()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		was := ownTime()
		d, err := c.clients.connect(path, clients, c)
		if err != nil {
			b.Fatal(err)
		}
		spent += ownTime() - was
		runtime.ReadMemStats(&after)
		allocated += float64(after.TotalAlloc - before.TotalAlloc)
		objects += float64(after.Mallocs - before.Mallocs)
		took += d.Seconds()
		if err := c.clients.disconnect(); err != nil {
			b.Fatal(err)
		}
	}
	n := float64(b.N)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(1000*spent/n, "cpu-ms")
	b.ReportMetric(1000*took/n, "wall-ms")
	b.ReportMetric(allocated/n/1e6, "MB-allocated")
	b.ReportMetric(objects/n/clients, "objects/client")
	b.ReportMetric(float64(size)/1e6, "MB/client")
}

// ownTime returns this process's CPU time in seconds.
func ownTime() float64 {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return float64(u.Utime.Nano()+u.Stime.Nano()) / 1e9
}
