//go:build integration

package controller

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The limits of the controller in these tests.
const agentLimit, otherLimit = 4, 2

// limited is a controller with small connection limits, whose TokenReviews can be stalled.
type limited struct {
	*Controller
	cluster   *controllertest.Cluster
	agentDir  string
	transport http.RoundTripper
	resume    chan struct{} // TokenReviews wait until it is closed
	reviews   atomic.Int64
}

func (l *limited) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/tokenreviews") {
		l.reviews.Add(1)
		<-l.resume
	}
	return l.transport.RoundTrip(r)
}

func startLimited(t *testing.T) *limited {
	t.Helper()
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	l := &limited{cluster: c, resume: make(chan struct{})}
	config := rest.CopyConfig(c.Config)
	config.Wrap(func(transport http.RoundTripper) http.RoundTripper { l.transport = transport; return l })
	var err error
	if l.Controller, err = New(t.Context(), Options{API: config, Namespace: c.Namespace}); err != nil {
		t.Fatal(err)
	}
	l.https = newListener(l.https.Listener, agentLimit, otherLimit)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := l.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	rig.Eventually(t, controllertest.Timeout, l.Ready)
	l.agentDir = c.AgentDir(c.Token(c.Pod(c.Namespace, "agent", controllertest.AgentAccount, "n1")))
	return l
}

// newAgent returns a client with its own connections.
func (l *limited) newAgent(t *testing.T) *client.Client {
	agent := client.New(client.Options{Namespace: l.cluster.Namespace, Address: l.Address(), Dir: l.agentDir})
	t.Cleanup(agent.Close)
	return agent
}

func (l *limited) waitConnections(t *testing.T, wantAgents, wantIdle int) {
	t.Helper()
	rig.Eventually(t, controllertest.Timeout, func() error {
		l.https.mu.Lock()
		defer l.https.mu.Unlock()
		// Accept takes a slot before it waits for the next connection.
		agents, idle, others := l.https.agents, l.https.idle.Len(), len(l.https.others)-1
		if agents != wantAgents || idle != wantIdle || others != 0 {
			return fmt.Errorf("%d agent connections, %d of them idle, and %d others", agents, idle, others)
		}
		return nil
	})
}

func (l *limited) callWebhook(t *testing.T) {
	t.Helper()
	if err := l.cluster.CallWebhook(l.Address(), l.agentDir); err != nil {
		t.Fatal(err)
	}
}

func poll(ctx context.Context, agent *client.Client) error {
	_, err := agent.Trust(ctx, nil)
	return err
}

func TestIdleAgentConnectionsMakeRoomForOtherAgents(t *testing.T) {
	l := startLimited(t)
	close(l.resume)
	agents := make([]*client.Client, 3*(agentLimit+otherLimit))
	for i := range agents {
		agents[i] = l.newAgent(t)
	}
	for range 2 { // in the second round, the agents find their connections closed
		for _, agent := range agents {
			rig.Eventually(t, controllertest.Timeout, func() error { return poll(t.Context(), agent) })
		}
		l.callWebhook(t)
		l.waitConnections(t, agentLimit, agentLimit)
	}
	for _, agent := range agents {
		agent.Close()
	}
	l.waitConnections(t, 0, 0)
}

func TestBusyAgentsDoNotStarveTheWebhook(t *testing.T) {
	l := startLimited(t)
	var busy sync.WaitGroup
	defer busy.Wait()
	resume := sync.OnceFunc(func() { close(l.resume) })
	defer resume()
	for range agentLimit {
		agent := l.newAgent(t)
		busy.Go(func() { _ = poll(t.Context(), agent) }) // times out if the test is slow
	}
	rig.Eventually(t, controllertest.Timeout, func() error {
		if n := l.reviews.Load(); n < agentLimit {
			return fmt.Errorf("%d requests wait for the API server", n)
		}
		return nil
	})

	for range 3 * otherLimit {
		err := poll(t.Context(), l.newAgent(t))
		if err == nil || errors.As(err, new(*client.RefusedError)) || !strings.Contains(err.Error(), "too many concurrent") {
			t.Fatalf("got %v, want a temporary error about the limit", err)
		}
	}
	l.callWebhook(t)
	l.waitConnections(t, agentLimit, 0)

	resume()
	rig.Eventually(t, controllertest.Timeout, func() error { return poll(t.Context(), l.newAgent(t)) })
}
