//go:build integration

package peers_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitNode waits until the agent reports the given states for a node.
func (a *nodeAgent) waitNode(node, kubernetes, agents string) (found nodestatus.Node) {
	a.T.Helper()
	rig.Eventually(a.T, testbed.Timeout, func() error {
		rows := testbed.Query[[]nodestatus.Node](a.T, a.Agent, "nodes")
		for _, row := range rows {
			if found = row; row.Name == node && row.Kubernetes == kubernetes && row.Agents == agents {
				return nil
			}
		}
		return fmt.Errorf("want %s %s %s, got %+v", node, kubernetes, agents, rows)
	})
	return found
}

// suspend freezes a node's agent until resume is called. The fake kubelet never responds, as on a host whose processes
// are all frozen.
func (f *fleet) suspend(node string) (resume func()) {
	f.T.Helper()
	a := f.agents[node]
	kubelet, err := net.Listen("tcp", net.JoinHostPort(a.at.Addr().String(), "10250"))
	if err != nil {
		f.T.Fatal(err)
	}
	resumeAgent := a.Pause()
	resume = func() {
		resumeAgent()
		kubelet.Close()
	}
	f.T.Cleanup(resume)
	return resume
}

func TestSuspendedNodeIsShownAsLost(t *testing.T) {
	f := newFleet(t)
	o := f.serve("web", "shop.S", false, fleetNodes...)
	for _, node := range fleetNodes {
		f.startAgent(node)
	}
	f.waitAgreed()
	one := f.agents["node-1"]
	for _, node := range fleetNodes {
		one.waitNode(node, nodestatus.Ready, nodestatus.Answers)
	}
	check := func(wants []string, args ...string) {
		t.Helper()
		out := one.Run(args...)
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("%v does not say %q:\n%s", args, want, out)
			}
		}
	}
	call := []string{"explain", "call", "-o", "wide", "--from", f.NS + "/" + o.pods["node-1"].Name, "/shop.S/Say"}
	check([]string{"routed to 3 endpoints of "}, call...)

	resume := f.suspend("node-3")
	n := one.waitNode("node-3", nodestatus.Ready, nodestatus.Lost)
	if n.Calls != "go elsewhere" || n.AgentsSince == nil || fmt.Sprint(n.SilentTo) != "[node-1 node-2]" {
		t.Errorf("the lost node: %+v", n)
	}
	check([]string{"KUBERNETES", "node-3  Ready ", "unreachable ", "not routed"}, "nodes")
	check([]string{"unreachable since ", "node-1 receives no heartbeats", "node-2 receives no heartbeats"}, "nodes", "node-3")
	check([]string{"warning[node-unreachable] ", "node-3 is unreachable; calls are routed to other nodes"}, "status", "-o", "wide")
	check([]string{"routed to 2 endpoints of ", "excluded: 1 endpoint on unreachable nodes (node-3)"}, call...)
	check([]string{"calls skip 1 endpoint on unreachable nodes (node-3)"}, "explain", "service", "-o", "wide", "shop.S")
	check([]string{"receives calls only if no other endpoint is left: node node-3 is unreachable since ", "restart node node-3"}, "explain", "pod", "-o", "wide", f.NS+"/"+o.pods["node-3"].Name)
	one.WaitMetric(`fingerpost_nodes{state="lost"}`, "1")
	resume()
	if n := one.waitNode("node-3", nodestatus.Ready, nodestatus.Answers); n.Calls != "go there" || len(n.SilentTo) > 0 {
		t.Errorf("the node that is back: %+v", n)
	}

	// The node controller marks the pods of a node that it calls NotReady so.
	f.SetStatus(t, f.NS, o.pods["node-2"].Name, func(s *corev1.PodStatus) {
		s.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}, {Type: corev1.ContainersReady, Status: corev1.ConditionTrue}}
	})
	if n := one.waitNode("node-2", nodestatus.NotReady, nodestatus.Answers); n.Calls != "go on" {
		t.Errorf("the NotReady node: %+v", n)
	}
	check([]string{"warning[node-not-ready] ", "node-2 is NotReady but reachable"}, "status", "-o", "wide")
	one.WaitMetric("fingerpost_nodes_not_ready_answering", "1")
	// One agent writes an Event once that has lasted for 30 s.
	rig.Eventually(t, 4*testbed.Timeout, func() error {
		events, err := f.Client.CoreV1().Events(metav1.NamespaceDefault).List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.name=node-2,reason=" + report.ReasonEndpointsKept})
		if err != nil {
			return err
		}
		if len(events.Items) != 1 || events.Items[0].InvolvedObject.Kind != "Node" {
			return fmt.Errorf("events %+v", events.Items)
		}
		return nil
	})
}
