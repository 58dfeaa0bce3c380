//go:build integration

package controller_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/test/harness"
)

var agentCount = flag.Int("agents", 40, "number of agents in TestOneReplicaServesAllAgents")

// usage returns the number of open files of a process, and its current and peak resident memory in MiB.
func usage(t *testing.T, pid int) (files, resident, peak int) {
	t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		t.Fatal(err)
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	field := func(name string) int {
		kB, _ := strconv.Atoi(string(regexp.MustCompile(name + `:\s*(\d+)`).FindSubmatch(status)[1]))
		return kB >> 10
	}
	return len(entries), field("VmRSS"), field("VmHWM")
}

// Each agent is the real client, with its own token and TLS connections. docs/reference/sizing.md has the results for
// -agents 5000.
func TestOneReplicaServesAllAgents(t *testing.T) {
	const concurrentAgents, burst = 64, 8
	t.Setenv("MEMORY_LIMIT", strconv.Itoa(512<<20)) // as in the chart
	t.Setenv("GOGC", "")
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running := c.StartController()
	pod := c.Pod(c.Namespace, "agent", controllertest.AgentAccount, "n1", "10.0.0.1")
	agents, dir := make([]*client.Client, *agentCount), c.AgentDir("")
	for i := range agents {
		agents[i] = c.ClientWith(running, c.Token(pod))
	}
	trust, err := agents[0].Trust(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	poll := func(agent *client.Client) error {
		_, err := agent.Trust(t.Context(), trust.Bundle)
		return err
	}
	// step runs f for the agents, and calls the webhook in between and afterward.
	step := func(name string, agents []*client.Client, f func(*client.Client) error) (files int) {
		var g errgroup.Group
		g.SetLimit(concurrentAgents)
		for i, agent := range agents {
			g.Go(func() error { return f(agent) })
			if i%100 == 0 {
				g.Go(func() error { return c.CallWebhook(running.Address(), dir) })
			}
		}
		if err := g.Wait(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		files, resident, peak := usage(t, running.PID)
		t.Logf("%s: %d open files, %d MiB resident, peak %d MiB", name, files, resident, peak)
		if err := c.CallWebhook(running.Address(), dir); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return files
	}

	step("connect", agents, poll)
	for range 5 {
		if files := step("poll", agents, poll); files < len(agents) {
			t.Errorf("%d open files: not all of the %d agents stay connected", files, len(agents))
		}
	}
	step("burst", agents[:len(agents)/10], func(agent *client.Client) error {
		var g errgroup.Group
		for range burst {
			g.Go(func() error { return poll(agent) })
		}
		return g.Wait()
	})
	step("poll", agents, poll)
}
