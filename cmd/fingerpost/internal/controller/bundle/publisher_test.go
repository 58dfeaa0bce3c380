//go:build integration

package bundle_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/bundle"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const timeout = 30 * time.Second

func TestMain(m *testing.M) { goleak.VerifyTestMain(harness.Main{M: m}) }

// world is a controller namespace with two publishers.
type world struct {
	*harness.APIServer
	t          *testing.T
	own        string
	publishers []*bundle.Publisher
}

func start(t *testing.T, publish ...func(context.Context, *kubeclient.Client, []byte) error) *world {
	t.Helper()
	s := harness.SharedAPIServer(t)
	w := &world{APIServer: s, t: t, own: s.Namespace(t)}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	for range 2 {
		api, err := kubeclient.New(s.Config)
		if err != nil {
			t.Fatal(err)
		}
		p := bundle.NewPublisher(bundle.Options{
			API: api, Namespace: w.own, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Publish: publish,
		})
		running.Go(func() { defer api.Close(); p.Run(ctx) })
		w.publishers = append(w.publishers, p)
	}
	return w
}

// setBundle writes the ConfigMap that is copied, as package ca does.
func (w *world) setBundle(text string) {
	w.t.Helper()
	configMaps := w.Client.CoreV1().ConfigMaps(w.own)
	m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: protocol.CAName}, Data: ca.NewConfigMap(w.own, []byte(text)).Data}
	_, err := configMaps.Update(w.t.Context(), m, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		_, err = configMaps.Create(w.t.Context(), m, metav1.CreateOptions{})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// wait blocks until a namespace's ConfigMap contains the text.
func (w *world) wait(namespace, text string) {
	w.t.Helper()
	rig.Eventually(w.t, timeout, func() error {
		m, err := w.Client.CoreV1().ConfigMaps(namespace).Get(w.t.Context(), protocol.CAName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if got := m.Data[protocol.CAKey]; got != text {
			return fmt.Errorf("ConfigMap of %s has %q, want %q", namespace, got, text)
		}
		return nil
	})
}

func TestEveryNamespaceHasThePresentCAs(t *testing.T) {
	w := start(t)
	a := w.Namespace(t)
	w.setBundle("one")
	w.wait(a, "one")
	b := w.Namespace(t)
	w.wait(b, "one")
	w.setBundle("two")
	w.wait(a, "two")
	w.wait(b, "two")

	// Changed or deleted by a user of the namespace.
	foreign := ca.NewConfigMap(a, []byte("foreign"))
	if _, err := w.Client.CoreV1().ConfigMaps(a).Update(t.Context(), &corev1.ConfigMap{ObjectMeta: foreign.ObjectMeta, Data: foreign.Data}, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	w.wait(a, "two")
	if err := w.Client.CoreV1().ConfigMaps(b).Delete(t.Context(), protocol.CAName, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	w.wait(b, "two")
	for _, p := range w.publishers {
		rig.Eventually(t, timeout, func() error {
			if current, outdated := p.Counts(); current < 2 || outdated != 0 {
				return fmt.Errorf("%d namespaces have the CAs and %d have not", current, outdated)
			}
			return nil
		})
	}
}

func TestNamespaceThatIsBeingDeletedKeepsNoOtherWaiting(t *testing.T) {
	w := start(t)
	gone, open := w.Namespace(t), w.Namespace(t)
	// Nothing can be created in a namespace that is being deleted. Its finalizer stays without a controller.
	if err := w.Client.CoreV1().Namespaces().Delete(t.Context(), gone, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	w.setBundle("one")
	w.wait(open, "one")
	if _, err := w.Client.CoreV1().ConfigMaps(gone).Get(t.Context(), protocol.CAName, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("got %v", err)
	}
}

func TestOtherObjectsGetTheCAAndAreTriedAgain(t *testing.T) {
	got := make(chan string, 64)
	var mu sync.Mutex
	failed := false
	w := start(t, func(_ context.Context, _ *kubeclient.Client, text []byte) error {
		mu.Lock()
		defer mu.Unlock()
		if !failed {
			failed = true
			return errors.New("not now")
		}
		select {
		case got <- string(text):
		default:
		}
		return nil
	})
	w.setBundle("one")
	select {
	case text := <-got:
		if text != "one" {
			t.Errorf("got %q", text)
		}
	case <-time.After(timeout):
		t.Error("nothing was published")
	}
}
