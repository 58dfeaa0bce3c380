//go:build integration

package sources_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// StartReporter starts an agent with POD_NAMESPACE=fingerpost, where it has permission to write a Lease.
func StartReporter(c *testbed.Cluster, node string) *testbed.Agent {
	c.T.Helper()
	s := testbed.NewNode(c.T)
	cmd := exec.Command(testbed.Program, s.AgentArgs(append(c.SourceArgs(), "--node-name", node)...)...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE=fingerpost")
	return s.StartAgentCommand(c.T, cmd).WaitReady()
}

// CreateDeclared creates a pod without a server that declares what it serves.
func CreateDeclared(c *testbed.Cluster, id, services string) *corev1.Pod {
	c.T.Helper()
	p := testbed.NewPod(id, "", 50051)
	p.Annotations = map[string]string{"fingerpost.dev/services": services}
	return c.Create(p, testbed.NextAddr())
}

// WaitReports waits until the state of the reports component starts with prefix.
func WaitReports(a *testbed.Agent, prefix string) {
	a.T.Helper()
	rig.Eventually(a.T, testbed.Timeout, func() error {
		if state := a.Part("reports"); !strings.HasPrefix(state, prefix) {
			return fmt.Errorf("reports: %q, want %q", state, prefix)
		}
		return nil
	})
}

// WaitEvents waits until the namespace has exactly these Events, as "TYPE REASON KIND/NAME
// xCOUNT: MESSAGE".
func WaitEvents(c *testbed.Cluster, want ...string) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		l, err := c.Client.CoreV1().Events(c.NS).List(c.T.Context(), metav1.ListOptions{FieldSelector: "source=fingerpost"})
		if err != nil {
			return err
		}
		var got []string
		for _, e := range l.Items {
			got = append(got, fmt.Sprintf("%s %s %s/%s x%d: %s", e.Type, e.Reason, e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Count, e.Message))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("events:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
}

func TestServiceIsClaimedOnceItIsCalledByName(t *testing.T) {
	c := testbed.NewCluster(t)
	c.Serve("cart-1-a", []string{"shop.v1.Cart"})
	c.Serve("zoo-1-a", []string{"shop.v1.Cart"})
	CreateDeclared(c, "web-1-a", "50051=shop.v1.Web")
	node := testbed.NewNode(t)
	cmd := exec.Command(testbed.Program, node.AgentArgs(c.SourceArgs()...)...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE=fingerpost")
	WaitReports(node.StartAgentCommand(t, cmd).WaitReady(), "on: ")
	sidecar := node.StartSidecar(t, "delta", c.NS+"/web-1-a")
	WaitEvents(c)
	testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.v1.Cart", "cart-1-a")
	WaitEvents(c, "Warning ServiceClaimed ReplicaSet/zoo-1 x1: gRPC service shop.v1.Cart already has a provider in this "+
		"namespace (ReplicaSet/cart, without a Service); calls addressed only by service name are routed there")
}

func TestOneAgentWritesTheEventsOfARollout(t *testing.T) {
	c := testbed.NewCluster(t)
	old := CreateDeclared(c, "web-1-a", "50051=shop.v1.Cart,shop.v1.Old")
	zoo := testbed.NewPod("zoo-1-a", "", 50051) // it claims a service, but nothing calls that by name
	zoo.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.v1.Cart", "fingerpost.dev/colour": "red"}
	c.Create(zoo, testbed.NextAddr())
	agents := []*testbed.Agent{StartReporter(c, "n1"), StartReporter(c, "n2")}
	WaitReports(agents[0], "on: writer")
	WaitReports(agents[1], "on: follower of n1-")

	// The agent orders revisions by creationTimestamp, which has whole seconds.
	rig.Eventually(t, testbed.Timeout, func() error {
		if time.Since(old.CreationTimestamp.Time) < 2*time.Second {
			return fmt.Errorf("pod %s is too young", old.Name)
		}
		return nil
	})
	p := testbed.NewPod("web-2-a", "", 50051)
	p.Annotations = map[string]string{"fingerpost.dev/collect": "false"}
	p = c.Create(p, testbed.NextAddr())
	patch := []byte(`{"metadata":{"annotations":{"fingerpost.dev/services":"50051=shop.v1.Cart,shop.v1.New"}}}`)
	if _, err := c.Client.CoreV1().Pods(c.NS).Patch(t.Context(), p.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	before := "uid-web-1/1"
	said := []string{
		"Normal ServicesAdded ReplicaSet/web-2 x1: gRPC services added since the previous revision " + before + ": shop.v1.New",
		"Warning AnnotationIgnored ReplicaSet/zoo-1 x1: unknown annotation fingerpost.dev/colour has no effect",
		"Warning ServicesDropped ReplicaSet/web-2 x1: gRPC services removed since the previous revision " + before + ": shop.v1.Old",
	}
	WaitEvents(c, said...)
	for _, a := range agents {
		a.WaitMetric(`fingerpost_contract_changes_total{kind="added"}`, "1")
		a.WaitMetric(`fingerpost_contract_changes_total{kind="dropped"}`, "1")
		owners := a.Owners()
		i := slices.IndexFunc(owners, func(o agent.OwnerView) bool { return o.Namespace == c.NS && o.Name == "ReplicaSet/web-2" })
		if i < 0 || !slices.Equal(owners[i].Added, []string{"shop.v1.New"}) || !slices.Equal(owners[i].Dropped, []string{"shop.v1.Old"}) || owners[i].Previous != before {
			t.Errorf("owners: %+v", owners)
		}
		if table := a.Run("diagnostics", "owners"); !strings.Contains(table, "+shop.v1.New, -shop.v1.Old") {
			t.Errorf("owners:\n%s", table)
		}
		a.WaitLoggedOnce("new revision serves different gRPC services")
	}
	agents[0].WaitMetric(`fingerpost_events_total{result="written"}`, "3")
	agents[1].WaitMetric(`fingerpost_events_total{result="written"}`, "0")

	// Agents that stop release the Lease, so the next agent is elected at once. It writes no
	// Event again.
	for _, a := range agents {
		a.Stop()
	}
	again := StartReporter(c, "n2")
	WaitReports(again, "on: writer")
	again.WaitMetric(`fingerpost_events_total{result="known"}`, "1") // the unknown annotation, which still exists
	again.WaitMetric(`fingerpost_events_total{result="written"}`, "0")
	WaitEvents(c, said...)
	if strings.Contains(again.Log.String(), "new revision") {
		t.Error("the log after a restart reports an old rollout")
	}
}

// Each agent writes Events about the clients of its own node, elected or not.
func TestRejectedConfigurationIsAnEventOfThePod(t *testing.T) {
	c := testbed.NewCluster(t)
	CreateDeclared(c, "cart-1-a", "50051=shop.v1.Cart")
	web := c.Create(testbed.NewPod("web-1-a", "", 50051), testbed.NextAddr())
	elsewhere := testbed.NewPod("web-1-b", "", 50051)
	elsewhere.Spec.NodeName = "n2"
	c.Create(elsewhere, testbed.NextAddr())
	writer, follower := StartReporter(c, "n9"), StartReporter(c, "n1")
	WaitReports(writer, "on: writer")
	WaitReports(follower, "on: follower of n9-")
	for _, id := range []string{c.NS + "/web-1-b", c.NS + "/nobody", c.NS + "/web-1-a"} {
		for range 2 {
			raw := testbed.ConnectADS(t, follower.ADSSocket, client.Options{
				Delta: true, Node: &corev3.Node{Id: id},
				Reply: func(client.Response) client.Reply { return client.Reply{Nack: "no such thing"} },
			})
			raw.MustSubscribe(xds.Cluster)
			rig.Eventually(t, testbed.Timeout, func() error {
				for _, p := range follower.Proxies() {
					if p.ID == id && p.Types["cds"].Nack != nil {
						return nil
					}
				}
				return fmt.Errorf("%s has rejected nothing", id)
			})
			raw.Stop()
		}
	}
	WaitEvents(c, "Warning ConfigurationRejected Pod/"+web.Name+" x1: The pod's xDS client rejected a response of type cds and kept its previous configuration: no such thing")
	follower.WaitMetric(`fingerpost_events_total{result="written"}`, "1")
	writer.WaitMetric(`fingerpost_events_total{result="written"}`, "0")
}

// An agent that cannot write reports gives the reason in its status, and still serves clients.
func TestStatusSaysWhyReportsAreOff(t *testing.T) {
	c := testbed.NewCluster(t)
	CreateDeclared(c, "web-1-a", "50051=shop.v1.Cart")
	a := testbed.NewNode(t).StartAgent(t, c.SourceArgs()...).WaitReady() // without POD_NAMESPACE it has no access to the Lease
	WaitReports(a, "off: failed to sync Lease fingerpost-system/fingerpost-reports: ")
	a.WaitLoggedOnce("cannot write Events or route statuses")
	if i := slices.IndexFunc(a.Services(), func(s resources.ServiceView) bool { return s.Namespace == c.NS && s.Name == "shop.v1.Cart" }); i < 0 {
		t.Error("the agent serves nothing")
	}
	w := testbed.NewManifest(t)
	w.Add(testbed.NewPod("web-1-a", "127.0.0.1", 1))
	f := testbed.NewNode(t).StartAgent(t, "--source", w.Write().Source()).WaitLive()
	WaitReports(f, "off: not available with a file source")
}
