//go:build integration

package healthy_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// reportInterval is how often sidecars report their calls.
const reportInterval = 5 * time.Second

// world is a node that plays one history.
type world struct {
	*testbed.TLSNode
	history history
	rand    *rand.Rand // orders the events within a step

	servers []*workload
	web     *client    // has a sidecar, and calls every server
	mobile  *proxyless // nil in strict mode
	pods    int        // numbers pods, and the revisions of clients
	tally   tally

	observer    *observer
	stopPolling func()
	ui          *testbed.UI
}

func newWorld(t *testing.T, h history) *world {
	t.Setenv("FINGERPOST_BALANCE_DETECTED_PORTS", "true") // as the chart does
	allowLeases(t)
	harness.SharedAPIServer(t).InstallCRDs(t, harness.GatewayCRDs(t)...)
	w := &world{
		TLSNode:  testbed.NewTLSNode(t, nil),
		history:  h,
		rand:     rand.New(rand.NewPCG(h.seed, 1)),
		observer: newObserver(),
	}
	if h.tls == mtls.Permissive {
		w.LabelNamespace(mtls.Permissive)
	}
	w.stopPolling = w.observer.startPolling(w.AdminSocket)
	t.Cleanup(w.stopPolling)
	w.ui = testbed.StartUI(t, nil, "--admin-socket", w.AdminSocket)
	return w
}

// allowLeases lets agents elect the writer of Events. Their Role does not cover the namespace of a test's agent.
func allowLeases(t *testing.T) {
	rbac := harness.SharedAPIServer(t).Client.RbacV1()
	meta := metav1.ObjectMeta{Name: "leases"}
	_, err := rbac.ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{
		ObjectMeta: meta,
		Rules: []rbacv1.PolicyRule{
			{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, Verbs: []string{"*"}},
		},
	}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return
	}
	must(t, err)
	_, err = rbac.ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta,
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: meta.Name},
		Subjects:   []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "fingerpost", Name: "fingerpost"}},
	}, metav1.CreateOptions{})
	must(t, err)
}

func (w *world) startWorkloads() {
	for _, k := range w.history.kinds {
		w.addWorkload(string(k), k)
	}
	w.web = w.startClient()
	if w.history.tls == mtls.Strict {
		w.waitForStrictMode()
	} else {
		w.mobile = w.startProxyless()
	}
	if w.history.startsWithRoute {
		w.servers[0].addRoute()
	}
}

func (w *world) play(s step) {
	var server *workload
	if i := slices.IndexFunc(w.servers, func(l *workload) bool { return l.name == s.workload }); i >= 0 {
		server = w.servers[i]
	}
	switch s.action {
	case rollOutServer:
		server.rollOut()
	case undoRollout:
		server.undoRollout()
	case scaleUp:
		server.addPod()
	case scaleDown:
		server.scaleDown()
	case addWorkload:
		w.web.keepCalling(w.addWorkload(s.workload, s.kind))
	case deleteWorkload:
		w.web.stopCalling(server)
		if w.mobile != nil {
			w.mobile.stopCalling(server)
		}
		w.servers = slices.DeleteFunc(w.servers, func(l *workload) bool { return l == server })
		server.delete()
	case addRoute:
		server.addRoute()
	case changeRoute:
		server.changeRoute()
	case deleteRoute:
		server.deleteRoute()
	case switchToStrict:
		w.switchToStrict()
	case rollOutClient:
		old := w.web
		w.web = w.startClient()
		old.terminate()
	case runJob:
		w.runJob(server)
	case restartAgent:
		w.web.waitForDetection()
		w.RestartAgent()
	case killAgent:
		w.web.waitForDetection()
		w.Agent.Kill()
		w.RestartAgent()
	case replaceAgent:
		w.web.waitForDetection()
		w.TakeOver(testbed.Program)
	}
}

// interleave runs the events of several actors in a random order that keeps the order of each actor's own events. It
// often pauses after an event, so that the views see the state in between.
func (w *world) interleave(actors ...[]func()) {
	var turns []int
	for i, events := range actors {
		turns = append(turns, slices.Repeat([]int{i}, len(events))...)
	}
	w.rand.Shuffle(len(turns), func(i, j int) { turns[i], turns[j] = turns[j], turns[i] })
	for _, i := range turns {
		actors[i][0]()
		actors[i] = actors[i][1:]
		if w.rand.IntN(2) == 0 {
			w.waitForPoll()
		}
	}
}

// waitForPoll waits for a poll that begins after the call.
func (w *world) waitForPoll() {
	want := w.observer.polls.Load() + 2
	rig.Until(w.T, testbed.Timeout, "the admin API is polled", func() bool { return w.observer.polls.Load() >= want })
}

// waitForCalls waits until every client has made more successful calls to each of its servers.
func (w *world) waitForCalls() {
	for _, c := range w.callers() {
		c.waitForCalls(w.T)
	}
}

func (w *world) callers() []*caller {
	all := slices.Collect(maps.Values(w.web.callers))
	if w.mobile != nil {
		all = append(all, w.mobile.callers...)
	}
	return all
}

// waitForPredictions shows that no explanation of a call avoids alarms by never predicting anything.
func (w *world) waitForPredictions() {
	for _, server := range w.servers {
		w.waitForExplanation(explainCall(w.web.ID, server), "the call is predicted to succeed",
			func(e *explanation) bool { return e.Code == "OK" })
	}
}

func (w *world) waitForExplanation(of subject, what string, holds func(*explanation) bool) {
	rig.Eventually(w.T, testbed.Timeout, func() error {
		s := newSession(w.AdminSocket)
		defer s.close()
		var e explanation
		if err := s.get(of.path(), &e); err != nil {
			return err
		}
		if !holds(&e) {
			return fmt.Errorf("waiting until %s: %s", what, e.Verdict)
		}
		return nil
	})
}

// waitForReports lets the effects of the last step reach the call metrics and the Events. No event marks an alarm that
// is not raised.
func (w *world) waitForReports() {
	time.Sleep(reportInterval)
	w.waitForPoll()
}

// nextPod returns a unique name for a pod of a revision.
func (w *world) nextPod(workload string, revision int) string {
	w.pods++
	return fmt.Sprintf("%s-%d-p%d", workload, revision, w.pods)
}

func (w *world) qualified(name string) string { return w.API.NS + "/" + name }
