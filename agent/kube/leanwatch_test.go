//go:build integration

package kube_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
)

// listCounter counts the requests for all pods.
type listCounter struct {
	next  http.RoundTripper
	lists atomic.Int32
}

func (c *listCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	if q := r.URL.Query(); r.URL.Path == "/api/v1/pods" && !q.Has("fieldSelector") && q.Get("limit") != "1" {
		c.lists.Add(1)
	}
	return c.next.RoundTrip(r)
}

func TestNumberOfAgentsChoosesTheWatch(t *testing.T) {
	const minAgents = 6
	api := harness.StartAPIServer(t)
	ns := api.Namespace(t)
	addAgent := func(i int) {
		api.CreatePod(t, podtest.New(ns, fmt.Sprint("agent-", i),
			podtest.OwnedBy("DaemonSet", "agent", "agents"), podtest.OnNode(fmt.Sprint("node-", i))))
	}
	newSource := func() (*kube.Cluster, *listCounter) {
		config, counter := rest.CopyConfig(api.Config), &listCounter{}
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { counter.next = next; return counter })
		store := kube.NewStore(nodecache.New(nodecache.Options{}), nil)
		store.SetLocalNode("node-2") // its hash keeps it from being a relay
		c, err := kube.NewCluster(config, "test", store, nil)
		if err != nil {
			t.Fatal(err)
		}
		c.EnableLeanWatch(nodecache.Name{Namespace: ns, Name: "agent-2"}, minAgents, func(context.Context, string) (podrelay.ClientStream, error) {
			return nil, errors.New("connection refused")
		})
		return c, counter
	}
	for i := range minAgents - 1 {
		addAgent(i)
	}
	stopped, _ := newSource()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- stopped.Run(ctx) }()
	waitSynced(t, stopped)
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	if saved, err := stopped.Checkpoint(t.Context()); err != nil || len(saved.Data) == 0 {
		t.Errorf("an agent that stops saves %d bytes of pods, error %v", len(saved.Data), err)
	}

	early, _ := newSource()
	run(t, early)
	waitSynced(t, early)
	if saved, err := early.Checkpoint(t.Context()); err != nil || len(saved.Data) == 0 || early.Status().PodWatch.Role != "all" {
		t.Errorf("in a small cluster: %+v; %d bytes are saved, error %v", early.Status(), len(saved.Data), err)
	}

	addAgent(minAgents - 1)
	late, counter := newSource()
	run(t, late)
	eventually(t, func() string {
		if s := late.Status(); s.Synced || s.Pods > 0 || !strings.Contains(s.Error, "connection refused") || counter.lists.Load() > 0 {
			return fmt.Sprintf("an agent of a large cluster without relays: %+v, %d lists", s, counter.lists.Load())
		}
		return ""
	})
	eventually(t, func() string { // it keeps its watch, since no relay responds
		if s := early.Status(); s.PodWatch.Role != "lean" || s.Error != "" || s.Pods != minAgents {
			return fmt.Sprintf("the cluster has grown: %+v", s)
		}
		return ""
	})
	if saved, err := early.Checkpoint(t.Context()); err != nil || len(saved.Data) == 0 {
		t.Errorf("a source that watches all pods saves %d bytes, error %v", len(saved.Data), err)
	}
}
