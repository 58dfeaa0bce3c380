//go:build integration

package peers_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// waitRoles waits until count agents are relays and every other agent follows three of them. It returns the nodes in
// each role.
func (f *fleet) waitRoles(count int) (relays, lean []string) {
	f.T.Helper()
	rig.Eventually(f.T, testbed.Timeout, func() error {
		relays, lean = nil, nil
		for node, a := range f.agents {
			switch s := a.Status(); {
			case s.Source.Error != "":
				return fmt.Errorf("%s: %s", node, s.Source.Error)
			case s.Source.PodWatch == "relay":
				relays = append(relays, node)
			case strings.Count(s.Parts["scale"], "node-") == 3:
				lean = append(lean, node)
			default:
				return fmt.Errorf("%s: %s", node, s.Parts["scale"])
			}
		}
		if len(relays) != count {
			return fmt.Errorf("relays %v, want %d", relays, count)
		}
		return nil
	})
	return relays, lean
}

var clusterWidePodWatches = regexp.MustCompile(`apiserver_longrunning_requests\{.*resource="pods",scope="cluster",.*verb="WATCH".*\} (\d+)`)

// podWatches returns the number of open pod watches on the API server that are not scoped to a namespace.
func (f *fleet) podWatches() (n int) {
	f.T.Helper()
	text, err := f.Client.Discovery().RESTClient().Get().AbsPath("/metrics").DoRaw(f.T.Context())
	if err != nil {
		f.T.Fatal(err)
	}
	if m := clusterWidePodWatches.FindSubmatch(text); m != nil {
		_, _ = fmt.Sscan(string(m[1]), &n)
	}
	return n
}

func TestLeanAgentsKnowAllPodsWhileRelaysAndTheAPIServerFail(t *testing.T) {
	f := newFleet(t)
	before := f.podWatches()
	var pods []*corev1.Pod
	for i := range 6 {
		pods = append(pods, f.createAgentPod(fmt.Sprint("node-", i), harness.OwnedBy("DaemonSet", "fingerpost", "agents")))
	}
	// These pods have no Service, and node-9 has no agent.
	users := f.serve("users", "shop.Users", false, "node-0", "node-5", "node-3", "node-9")
	state := t.TempDir()
	start := func(pod *corev1.Pod) *nodeAgent {
		return f.startAgentIn(pod, testbed.Program, "--pod-watch", "lean", "--state-dir", filepath.Join(state, pod.Spec.NodeName))
	}
	for _, pod := range pods {
		start(pod)
	}
	for _, a := range f.agents {
		a.WaitReady()
	}
	relays, lean := f.waitRoles(4)
	f.waitAgreed()
	if got, want := f.podWatches()-before, len(pods)+len(relays); got != want {
		t.Errorf("%d watches of pods, want %d: one for each node, and one for each relay", got, want)
	}
	if n := users.collects.Load(); n != 1 {
		t.Errorf("%d reflection queries, want 1", n)
	}

	a := f.agents[lean[0]]
	a.WaitMetric(`fingerpost_pod_watch_info{role="lean"}`, "1")
	a.StartSidecar(t, "delta", f.NS+"/web")
	conn := a.DialSidecar(t, nil, "")
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users")
	answered, stop := testbed.CallConstantly(t, conn, "shop.Users")
	remove := func(node string) {
		f.Remove(t, users.pods[node])
		delete(users.pods, node)
		f.waitAgreed()
	}

	// A lean agent takes the place of a relay, and gives it back.
	f.removeAgent(relays[0], true)
	remove("node-9")
	f.waitRoles(4)
	start(f.createAgentPod(relays[0], pods[0].OwnerReferences...)).WaitReady()
	f.waitRoles(4)

	// Only a relay has pods in its checkpoint.
	for node, resumes := range map[string]bool{relays[1]: true, lean[1]: false} {
		f.agents[node].Stop()
		next := start(f.agents[node].pod).WaitReady()
		next.WaitLogged("restored from the checkpoint")
		f.waitRoles(4)
		if got := strings.Contains(next.Log.String(), "resumed from the checkpoint"); got != resumes {
			t.Errorf("the agent of %s has resumed: %t, want %t", node, got, resumes)
		}
	}

	f.Stop()
	rig.Eventually(t, testbed.Timeout, func() error {
		if s := a.Status(); s.Source.Error == "" || !strings.Contains(s.Parts["scale"], "fewer than two of the relays") {
			return fmt.Errorf("the API server is down, but the agent reports %+v, %q", s.Source, s.Parts["scale"])
		}
		return nil
	})
	f.Restart(t)
	remove("node-0")
	f.waitRoles(4)
	testbed.WaitMoreCalls(t, answered)
	stop()
	t.Logf("%d calls; %s", answered(), a.Part("scale"))

	// The pods of the relays stay, so no other agent is elected.
	for _, node := range relays {
		f.agents[node].Kill()
		delete(f.agents, node)
	}
	remove("node-5")
	rig.Eventually(t, testbed.Timeout, func() error {
		if s := a.Status(); !strings.Contains(s.Trouble(), "port 9642") {
			return fmt.Errorf("without relays the agent says %q, %+v", s.Trouble(), s.Source)
		}
		return nil
	})
}
