//go:build integration

package report_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	leaseName     = "reports"
	leaseDuration = 6 * time.Second // a leader that stalls for a third of it may stop leading
	waitTimeout   = 60 * time.Second
)

// writer is a running report.Writer with its log and its connection to the API server.
type writer struct {
	*report.Writer
	t    *testing.T
	log  *bytes.Buffer // read it only after stop
	stop func()

	network *network

	mu    sync.Mutex
	state string
}

// network is the connection of a writer to the API server. It can be down or refuse requests.
type network struct {
	down    atomic.Bool
	refuses atomic.Value // string: requests whose path contains it get a 403
	refused atomic.Int32 // requests that got a 403
	tries   atomic.Int32 // requests to create an Event
	posts   atomic.Int32 // Events that were created
}

// networkTransport is the http.RoundTripper of a network.
type networkTransport struct {
	*network
	next http.RoundTripper
}

func (n networkTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if n.down.Load() {
		return nil, errors.New("network is unreachable")
	}
	if res, _ := n.refuses.Load().(string); res != "" && strings.Contains(r.URL.Path, "/"+res) {
		n.refused.Add(1)
		text := `{"kind":"Status","apiVersion":"v1","status":"Failure","message":"` + res + ` is forbidden","reason":"Forbidden","code":403}`
		return &http.Response{
			StatusCode: http.StatusForbidden, Header: http.Header{"Content-Type": {"application/json"}},
			Body: io.NopCloser(strings.NewReader(text)), Request: r,
		}, nil
	}
	// Request timeouts shrink with the Lease. A write that timed out could succeed without being counted.
	resp, err := n.next.RoundTrip(r.WithContext(context.WithoutCancel(r.Context())))
	if r.Method == http.MethodPost && strings.HasSuffix(r.URL.Path, "/events") {
		n.tries.Add(1)
		if err == nil && resp.StatusCode == http.StatusCreated {
			n.posts.Add(1)
		}
	}
	return resp, err
}

func startWriter(t *testing.T, api *harness.APIServer, namespace, node string) *writer {
	w := &writer{t: t, log: &bytes.Buffer{}, network: &network{}}
	config := rest.CopyConfig(api.Config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return networkTransport{w.network, next} })
	t.Cleanup(func() { harness.CloseIdleConnections(config) })
	var err error
	w.Writer, err = report.NewWriter(config, report.WriterOptions{
		Namespace: namespace, Name: leaseName, Node: node, Lease: leaseDuration,
		Logger: slog.New(slog.NewTextHandler(w.log, nil)),
		State: func(s string) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.state = s
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { w.Run(ctx); close(done) }()
	w.stop = func() { cancel(); <-done }
	t.Cleanup(w.stop)
	return w
}

func (w *writer) waitState(prefix string) *writer {
	w.t.Helper()
	rig.Eventually(w.t, waitTimeout, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !strings.HasPrefix(w.state, prefix) {
			return fmt.Errorf("state %q, want %q", w.state, prefix)
		}
		return nil
	})
	return w
}

// waitWritten waits until the writer has created n Events and received the responses. The API server lists an Event
// before the writer gets its response.
func (w *writer) waitWritten(n int32) {
	w.t.Helper()
	rig.Eventually(w.t, waitTimeout, func() error {
		if got := w.network.posts.Load(); got != n {
			return fmt.Errorf("wrote %d Events, want %d", got, n)
		}
		return nil
	})
}

func newEvent(namespace, message string) report.Event {
	return report.Event{
		Object: corev1.ObjectReference{APIVersion: "apps/v1", Kind: "ReplicaSet", Namespace: namespace, Name: "web-5d9", UID: "rs"},
		Reason: report.ReasonDropped, Warning: true, Message: message,
	}
}

// waitEvents waits until the namespace has exactly the Events with these messages.
func waitEvents(t *testing.T, api *harness.APIServer, namespace string, want ...string) {
	t.Helper()
	slices.Sort(want)
	rig.Eventually(t, waitTimeout, func() error {
		l, err := api.Client.CoreV1().Events(namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "source=fingerpost"})
		if err != nil {
			return err
		}
		var got []string
		for _, e := range l.Items {
			got = append(got, e.Message)
			if e.Count != 1 || e.Type != corev1.EventTypeWarning || e.InvolvedObject.Kind != "ReplicaSet" || e.InvolvedObject.UID != "rs" {
				t.Errorf("event %+v", e)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("events %q, want %q", got, want)
		}
		return nil
	})
}

func TestOnlyTheElectedAgentWrites(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	a := startWriter(t, api, ns, "n1").waitState("on: writer")
	b := startWriter(t, api, ns, "n2").waitState("on: follower of n1-")
	for _, message := range []string{"first", "second", "third"} {
		for _, w := range []*writer{a, b} {
			w.Say(newEvent(ns, message))
			w.Say(newEvent(ns, message))
		}
	}
	waitEvents(t, api, ns, "first", "second", "third")
	a.waitWritten(3)
	b.waitWritten(0)
	// When the elected agent stops, the next one is elected. It writes only the Events that do
	// not exist yet.
	a.stop()
	b.Say(newEvent(ns, "fourth"))
	b.waitState("on: writer")
	waitEvents(t, api, ns, "first", "second", "third", "fourth")
	b.waitWritten(1)
	l, err := api.Client.CoordinationV1().Leases(ns).Get(t.Context(), leaseName, metav1.GetOptions{})
	if err != nil || !strings.HasPrefix(*l.Spec.HolderIdentity, "n2-") || *l.Spec.LeaseTransitions != 1 {
		t.Errorf("lease %+v, %v", l.Spec, err)
	}
	b.stop()
	if n, m := a.network.tries.Load(), b.network.tries.Load(); n != 3 || m != 4 {
		t.Errorf("tried %d and %d times to write, want 3 and 4", n, m)
	}
}

// A writer that cannot reach the API server is replaced once its Lease expires, as if it had been killed. The new
// leader writes the Events from the gap. The old leader becomes a follower when it reconnects.
func TestAgentThatStopsIsReplacedAsWriter(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	a := startWriter(t, api, ns, "n1").waitState("on: writer")
	b := startWriter(t, api, ns, "n2").waitState("on: follower of n1-")
	a.network.down.Store(true)
	for _, w := range []*writer{a, b} {
		w.Say(newEvent(ns, "in the gap"))
	}
	b.waitState("on: writer")
	a.waitState("off: failed to sync Lease " + ns + "/" + leaseName + ": ")
	waitEvents(t, api, ns, "in the gap")
	a.network.down.Store(false)
	a.waitState("on: follower of n2-")
	a.stop()
	b.waitState("on: writer")
	if n := strings.Count(a.log.String(), "level=WARN"); n != 1 {
		t.Errorf("the log has %d warnings, want 1:\n%s", n, a.log)
	}
	a.waitWritten(0)
}

func TestMissingRightsAreReported(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	a := startWriter(t, api, ns, "n1").waitState("on: writer")
	a.network.refuses.Store("events")
	a.Say(newEvent(ns, "one"))
	a.waitState("off: failed to write Events: events is forbidden")
	a.network.refuses.Store("")
	a.waitState("on: writer") // writes the pending Event
	waitEvents(t, api, ns, "one")
	a.network.refuses.Store("leases")
	a.waitState("off: failed to sync Lease " + ns + "/" + leaseName + ": leases is forbidden")
	a.stop()
	if n := strings.Count(a.log.String(), "level=WARN"); n != 2 {
		t.Errorf("the log has %d warnings, want 2:\n%s", n, a.log)
	}
}

// An agent writes the Events that only it knows about, whether or not it is the leader, and retries on failure.
func TestAgentWritesItsOwnEventsWithoutElection(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	a := startWriter(t, api, ns, "n1").waitState("on: writer")
	b := startWriter(t, api, ns, "n2").waitState("on: follower of n1-")
	own := newEvent(ns, "own")
	own.Own = true
	b.network.refuses.Store("events")
	b.Say(own)
	b.waitState("off: failed to write Events: ")
	b.network.refuses.Store("")
	b.Say(newEvent(ns, "of all"))
	waitEvents(t, api, ns, "own")
	b.waitState("on: follower of n1-")
	a.waitWritten(0)
	b.waitWritten(1)
}

// An Event that cannot be written does not delay others.
func TestFailingEventDoesNotBlockOthers(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns, full := api.Namespace(t), api.Namespace(t)
	a := startWriter(t, api, ns, "n1").waitState("on: writer")
	a.network.refuses.Store(full) // like a namespace whose quota is exhausted
	a.Say(newEvent(full, "nowhere"))
	a.waitState("off: failed to write Events: " + full)
	for i := range 3 {
		a.Say(newEvent(ns, fmt.Sprint(i)))
	}
	waitEvents(t, api, ns, "0", "1", "2")
	waitEvents(t, api, full)
}

// Of eight agents that start at the same time exactly one is elected, although all have the same
// node name.
func TestOneOfManyAgentsIsElected(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	var all []*writer
	for range 8 {
		all = append(all, startWriter(t, api, ns, "n1"))
	}
	for _, w := range all {
		w.waitState("on: ")
		w.Say(newEvent(ns, "said by all"))
	}
	waitEvents(t, api, ns, "said by all")
	writers := 0
	for _, w := range all {
		w.mu.Lock()
		writing := w.state == "on: writer"
		w.mu.Unlock()
		if writing {
			writers++
			w.waitWritten(1)
		} else {
			w.waitWritten(0)
		}
	}
	if writers != 1 {
		t.Errorf("%d writers, want one", writers)
	}
}

// A Lease expires when no renewal has been observed for its duration. Its renewTime is ignored, since node clocks
// differ.
func TestLeaseIsTakenByObservedRenewalsNotByItsTimestamps(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	holder, seconds, ago := "another", int32(3600), metav1.NewMicroTime(time.Now().Add(-48*time.Hour))
	held := &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Name: leaseName},
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, AcquireTime: &ago, RenewTime: &ago},
	}
	held, err := api.Client.CoordinationV1().Leases(ns).Create(t.Context(), held, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	w := startWriter(t, api, ns, "n1").waitState("on: follower of another")
	*held.Spec.LeaseDurationSeconds = 1
	if _, err := api.Client.CoordinationV1().Leases(ns).Update(t.Context(), held, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	w.waitState("on: writer")
}

// A node has no namespace, and may be lost twice within an hour.
func TestEventsAboutNodesAreWrittenOnceForEachTime(t *testing.T) {
	api := harness.SharedAPIServer(t)
	ns := api.Namespace(t)
	a := startWriter(t, api, ns, "n1").waitState("on: writer")
	b := startWriter(t, api, ns, "n2").waitState("on: follower of n1-")
	node := "lost-" + ns // the default namespace also holds other tests' Events
	first := time.Now().Truncate(time.Minute)
	for _, w := range []*writer{a, b} {
		w.Say(report.NodeLost(node, first))
		w.Say(report.NodeLost(node, first.Add(time.Second)))
		w.Say(report.NodeBack(node, first.Add(2*time.Second)))
		w.Say(report.NodeLost(node, first.Add(time.Minute)))
	}
	a.waitWritten(3)
	a.stop()
	b.waitState("on: writer")
	b.waitWritten(0)
	l, err := api.Client.CoreV1().Events(metav1.NamespaceDefault).List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.kind=Node,involvedObject.name=" + node})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range l.Items {
		got = append(got, e.Type+" "+e.Reason)
		if string(e.InvolvedObject.UID) != node { // kubectl describe matches on it
			t.Errorf("event %+v", e)
		}
	}
	if slices.Sort(got); fmt.Sprint(got) != "[Normal NodeBack Warning NodeLost Warning NodeLost]" {
		t.Errorf("events %q", got)
	}
}

func TestEventsOfOneNamespaceDisplaceNoOthers(t *testing.T) {
	api := harness.SharedAPIServer(t)
	shop, tenant := api.Namespace(t), api.Namespace(t)
	leader := startWriter(t, api, shop, "n1").waitState("on: writer")
	w := startWriter(t, api, shop, "n2").waitState("on: follower")
	for i := range 2000 {
		if i == 1000 {
			w.Say(newEvent(shop, "kept"))
		}
		w.Say(newEvent(tenant, fmt.Sprint(i)))
	}
	leader.stop()
	waitEvents(t, api, shop, "kept")
}
