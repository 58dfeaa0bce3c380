package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"
)

// watches measures an agent's load on the API server with the relayed pod watch. The baseline watches all pods.
// Hundreds of agents do not fit on one machine, so watchers replay the requests of real agents without decoding the
// responses.
var watches = benchmark{names: watchNames(), run: runWatches}

var watcherCounts = []int{10, 50, 200}

// watchersPerRelay is the number of agents per elected relay.
const watchersPerRelay = 32

func watchNames() []string {
	names := []string{"watch/agent/start", "watch/agent/memory", "watch/agent/memory-peak"}
	for _, n := range watcherCounts {
		for _, r := range compareWatchCosts(n, watchCost{}, watchCost{}) {
			names = append(names, r.Name)
		}
	}
	return names
}

// serverLoad is the work of the API server. The bytes are not compressed.
type serverLoad struct{ bytes, events, seconds float64 }

func (l serverLoad) minus(m serverLoad) serverLoad {
	return serverLoad{l.bytes - m.bytes, l.events - m.events, l.seconds - m.seconds}
}

func (l serverLoad) per(n int) serverLoad {
	return serverLoad{l.bytes / float64(n), l.events / float64(n), l.seconds / float64(n)}
}

// watchCost is the load from one watcher, at startup and per pod replacement.
type watchCost struct{ start, replaced serverLoad }

func compareWatchCosts(watchers int, lean, all watchCost) []result {
	name := fmt.Sprintf("watch/%d-watchers/", watchers)
	return []result{
		newResult(name+"start/bytes", "MB", lean.start.bytes/1e6, all.start.bytes/1e6),
		newResult(name+"start/events", "events", lean.start.events, all.start.events),
		newResult(name+"start/cpu", "ms", lean.start.seconds*1e3, all.start.seconds*1e3),
		newResult(name+"replaced-pod/bytes", "kB", lean.replaced.bytes/1e3, all.replaced.bytes/1e3),
		newResult(name+"replaced-pod/events", "events", lean.replaced.events, all.replaced.events),
		newResult(name+"replaced-pod/cpu", "us", lean.replaced.seconds*1e6, all.replaced.seconds*1e6),
	}
}

func runWatches(ctx context.Context, r *runner) ([]result, error) {
	c, counts, replaced := &largeCluster{r: r, pods: 50_000}, watcherCounts, 50
	if r.short {
		c.pods, counts, replaced = 5_000, counts[:1], 10
	}
	counts = slices.DeleteFunc(slices.Clone(counts), func(n int) bool {
		return !slices.ContainsFunc(compareWatchCosts(n, watchCost{}, watchCost{}), func(res result) bool { return r.wants(res.Name) })
	})
	err := r.buildAgent(ctx)
	if err != nil {
		return nil, err
	}
	if c.api, err = startAPIServer(ctx, "--profiling=true"); err != nil {
		return nil, err
	}
	defer c.api.Close()
	r.progress("watch: writing %d pods with their Services", c.pods)
	if err := c.fill(ctx); err != nil {
		return nil, err
	}
	r.progress("watch: starting real agents")
	requests, results, err := c.runAgents(ctx)
	if err != nil || len(counts) == 0 {
		return results, err
	}
	lean, err := c.measureWatchers(ctx, counts, replaced, func(i int) []string {
		if i%watchersPerRelay == 0 {
			return requests["relay"]
		}
		return requests["lean"]
	})
	if err != nil {
		return results, err
	}
	all, err := c.measureWatchers(ctx, counts, replaced, func(int) []string { return requests["all"] })
	for i := range all {
		results = append(results, compareWatchCosts(counts[i], lean[i], all[i])...)
	}
	return results, err
}

// measureWatchers adds watchers up to each count in turn, and returns what one of them costs.
func (c *largeCluster) measureWatchers(ctx context.Context, counts []int, replaced int, requestsOf func(watcher int) []string) (costs []watchCost, _ error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := &watchers{cluster: c, fail: cancel}
	drain := func() { w.waitForSilence(ctx, 100*time.Millisecond) }
	replace := func() error { return c.replacePods(ctx, replaced, drain) }
	without, err := w.measure(ctx, replace)
	if err != nil {
		return nil, err
	}
	running := 0
	for _, n := range counts {
		c.r.progress("watch: starting %d further watchers with %d watches each", n-running, len(requestsOf(1)))
		start, err := w.measure(ctx, func() error {
			var starts errgroup.Group
			starts.SetLimit(2)
			for i := running; i < n; i++ {
				starts.Go(func() error { return w.add(ctx, i, requestsOf(i)) })
			}
			return starts.Wait()
		})
		if err != nil {
			return costs, err
		}
		with, err := w.measure(ctx, replace)
		if err != nil {
			return costs, err
		}
		costs, running = append(costs, watchCost{start.per(n - running), with.minus(without).per(n * replaced)}), n
	}
	return costs, nil
}

// watchers counts what all watches receive, without bookmarks.
type watchers struct {
	cluster       *largeCluster
	fail          context.CancelCauseFunc
	bytes, events atomic.Int64
}

// add opens the watches of a node on a connection of its own, and returns when their lists are complete.
func (w *watchers) add(ctx context.Context, node int, requests []string) error {
	config := rest.CopyConfig(w.cluster.api.Config)
	config.Dial = new(net.Dialer).DialContext
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	for _, request := range requests {
		list, endList := context.WithCancel(ctx)
		go func() {
			defer client.CloseIdleConnections()
			defer endList()
			err := watchURL(ctx, client, config.Host+strings.ReplaceAll(request, "NODE", fmt.Sprint("node-", node)), func(frame []byte) error {
				if bytes.HasPrefix(frame, bookmarkPrefix) {
					endList()
				} else {
					w.bytes.Add(int64(len(frame)))
					w.events.Add(1)
				}
				return nil
			})
			w.fail(fmt.Errorf("%s: %w", request, err))
		}()
		<-list.Done()
	}
	return context.Cause(ctx)
}

// measure returns the load that f causes. It first triggers garbage collection in the API server, because one
// collection takes longer than all events of ten watchers.
func (w *watchers) measure(ctx context.Context, f func() error) (serverLoad, error) {
	_, err := w.cluster.api.Client.Discovery().RESTClient().Get().AbsPath("/debug/pprof/heap").Param("gc", "1").DoRaw(ctx)
	if err != nil {
		return serverLoad{}, err
	}
	before, err := w.settledLoad(ctx)
	if err == nil {
		err = f()
	}
	if err != nil {
		return serverLoad{}, err
	}
	after, err := w.settledLoad(ctx)
	return after.minus(before), err
}

// waitForSilence returns when no event has arrived for the given period.
func (w *watchers) waitForSilence(ctx context.Context, period time.Duration) {
	for events := int64(-1); events != w.events.Load() && ctx.Err() == nil; time.Sleep(period) {
		events = w.events.Load()
	}
}

// settledLoad waits until events stop arriving and returns the cumulative load.
func (w *watchers) settledLoad(ctx context.Context) (serverLoad, error) {
	w.waitForSilence(ctx, 300*time.Millisecond)
	cpu, err := processorTime(w.cluster.api.PID())
	if err != nil {
		return serverLoad{}, err
	}
	return serverLoad{float64(w.bytes.Load()), float64(w.events.Load()), cpu.Seconds()}, context.Cause(ctx)
}
