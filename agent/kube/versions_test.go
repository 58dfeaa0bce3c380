//go:build integration

package kube_test

import (
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The supported Kubernetes versions, which the newest API server emulates. Empty is the newest one.
var emulated = []string{"1.34", "1.35", "1.36", ""}

func TestAgentFollowsEveryKubernetesVersion(t *testing.T) {
	for _, version := range emulated {
		name, args := "newest", []string(nil)
		if version != "" {
			name, args = version, []string{"--emulated-version=" + version}
		}
		t.Run(name, func(t *testing.T) { followsServer(t, harness.StartAPIServerWith(t, args...)) })
	}
}

// followsServer makes agents follow the API server through everything that can happen to a watch.
// No agent may serve a pod that does not exist.
func followsServer(t *testing.T, api *harness.APIServer) {
	ns := api.Namespace(t)
	address := 0
	create := func(name string) *corev1.Pod {
		address++
		pod := readyPod(name, "", "")
		pod.Namespace, pod.Spec.NodeName, pod.Status = ns, "", corev1.PodStatus{}
		return api.SetReady(t, api.CreatePod(t, pod), true, fmt.Sprintf("192.0.2.%d", address))
	}
	createService := func(name string) {
		svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
		if _, err := api.Client.CoreV1().Services(ns).Create(t.Context(), svc, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}

	a := create("a")
	create("b")
	agents := map[string]*serverAgent{
		"with streamed lists":    newServerAgent(t, api, true),
		"without streamed lists": newServerAgent(t, api, false),
	}
	wait := func(step string, want ...string) {
		t.Helper()
		for name, x := range agents {
			x.waitHas(t, step+", agent "+name, ns, want...)
		}
	}
	for _, x := range agents {
		run(t, x.src)
	}
	wait("first list", "pod a", "pod b")

	for name, x := range agents {
		if got, want := x.src.Status().Warning, !x.link.streams; (got != "") != want {
			t.Errorf("agent %s warns %q", name, got)
		}
	}

	c := create("c")
	api.Remove(t, a)
	createService("old")
	wait("watch", "pod b", "pod c", "service old")

	api.Snapshot(t)
	create("dead")
	createService("dead")
	api.Remove(t, c)
	wait("after the snapshot", "pod b", "pod dead", "service dead", "service old")
	// There are more changes than a starting API server writes.
	filler := loadPod(1, ns)
	filler.Status.Phase = corev1.PodSucceeded
	for range 100 {
		if err := api.WritePods(t.Context(), slices.Values([]*corev1.Pod{filler})); err != nil {
			t.Fatal(err)
		}
	}
	last := create("last")
	wait("last change before the restore", "pod b", "pod dead", "pod last", "service dead", "service old")
	checkpoint := agents["with streamed lists"].checkpoint(t)

	api.RestoreSnapshot(t)
	list, err := api.Client.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("restored: the version went from %s to %s", last.ResourceVersion, list.ResourceVersion)
	restarted := newServerAgent(t, api, true)
	if !restarted.src.Resume(checkpoint) {
		t.Error("the checkpoint is not read")
	}
	run(t, restarted.src)
	agents["that was restarted"] = restarted
	waitSynced(t, restarted.src)
	restarted.waitCurrent(t)
	if got := restarted.has(ns); slices.Contains(got, "pod dead") {
		t.Errorf("a restarted agent serves %q", got)
	}
	wait("restored snapshot", "pod b", "pod c", "service old")
	eventually(t, func() string { // the version changes after the pods
		if next := agents["with streamed lists"].checkpoint(t); !next.Force || next.Version >= checkpoint.Version {
			return fmt.Sprintf("saves version %d, force %t, after version %d", next.Version, next.Force, checkpoint.Version)
		}
		return ""
	})

	// client-go lists again if a watch ends at once without an event.
	create("d")
	wait("watch after the restore", "pod b", "pod c", "pod d", "service old")
	lists := func() map[string]int {
		all := map[string]int{}
		for name, x := range agents {
			all[name] = x.link.listed("pods")
		}
		return all
	}
	listed := lists()
	for _, x := range agents {
		x.link.breakWatches()
	}
	create("e")
	wait("connection lost", "pod b", "pod c", "pod d", "pod e", "service old")
	if got := lists(); !maps.Equal(got, listed) {
		t.Errorf("pods were listed %v times, before the connection was lost %v times", got, listed)
	}

	for _, x := range agents {
		x.link.breakWatches("pods", "services")
	}
	api.Remove(t, c)
	wait("410 Gone", "pod b", "pod d", "pod e", "service old")
	for name, n := range lists() {
		if n != listed[name]+1 {
			t.Errorf("agent %s listed pods %d times after 410 Gone", name, n-listed[name])
		}
	}

	resumed := newServerAgent(t, api, true)
	resumed.src.Resume(agents["with streamed lists"].checkpoint(t))
	run(t, resumed.src)
	waitSynced(t, resumed.src)
	resumed.waitCurrent(t)
	resumed.waitHas(t, "checkpoint", ns, "pod b", "pod d", "pod e", "service old")
	if n := resumed.link.listed("pods"); n != 0 {
		t.Errorf("an agent with a checkpoint listed pods %d times", n)
	}
}

// serverAgent is a source on a real API server.
type serverAgent struct {
	*clusterFixture
	link *serverLink
}

func newServerAgent(t *testing.T, api *harness.APIServer, streams bool) *serverAgent {
	t.Helper()
	x := &serverAgent{&clusterFixture{dir: nodecache.New(nodecache.Options{}), log: &lines{}}, &serverLink{streams: streams}}
	config := rest.CopyConfig(api.Config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { x.link.next = next; return x.link })
	t.Cleanup(func() { harness.CloseIdleConnections(config) })
	x.store = kube.NewStore(x.dir, slog.New(x.log))
	var err error
	if x.src, err = kube.NewCluster(config, "v1", x.store, slog.New(x.log)); err != nil {
		t.Fatal(err)
	}
	return x
}

// has returns the pods of the namespace in the directory.
func (x *serverAgent) has(ns string) []string {
	got := []string{}
	for _, o := range x.dir.Owners() {
		for _, p := range o.Pods {
			if p.Namespace == ns {
				got = append(got, "pod "+p.Name)
			}
		}
	}
	for _, s := range x.dir.ServiceNames() {
		if s.Namespace == ns {
			got = append(got, "service "+s.Name)
		}
	}
	slices.Sort(got)
	return got
}

func (x *serverAgent) waitHas(t *testing.T, step, ns string, want ...string) {
	t.Helper()
	eventually(t, func() string {
		if got := x.has(ns); !slices.Equal(got, want) {
			return fmt.Sprintf("%s: %q, want %q; %+v; logged %q", step, got, want, x.src.Status(), x.log.get())
		}
		return ""
	})
}

func (x *serverAgent) checkpoint(t *testing.T) (saved nodecache.SavedPods) {
	t.Helper()
	rig.Eventually(t, waitTimeout, func() (err error) {
		saved, err = x.src.Checkpoint(t.Context())
		return err
	})
	return saved
}
