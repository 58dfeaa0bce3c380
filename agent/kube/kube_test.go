package kube_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// waitTimeout allows for the backoff after an outage on an overloaded machine.
const waitTimeout = time.Minute

func TestMain(m *testing.M) {
	// The default handlers compare the clock with the start of the process, and would sleep for years in virtual time.
	utilruntime.ErrorHandlers = nil
	goleak.VerifyTestMain(m)
}

// eventually waits until cond returns "", and fails with its last text.
func eventually(t *testing.T, cond func() string) {
	t.Helper()
	bubble.Settle()
	rig.Eventually(t, waitTimeout, func() error {
		if text := cond(); text != "" {
			return errors.New(text)
		}
		return nil
	})
}

// readyPod returns a Ready pod of ReplicaSet a-5d9.
func readyPod(name, uid, ip string) *corev1.Pod {
	yes := true
	return &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "prod", Name: name, UID: types.UID(uid),
			Labels:          map[string]string{"pod-template-hash": "5d9"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "a-5d9", UID: "rs", Controller: &yes}},
		},
		Spec: corev1.PodSpec{
			NodeName:   "n1",
			Containers: []corev1.Container{{Name: "c", Ports: []corev1.ContainerPort{{Name: "grpc", ContainerPort: 50051}}}},
		},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}},
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
		},
	}
}

// served returns the pods of the directory as namespace/name=address state.
func served(dir *nodecache.Directory) []string {
	lines := []string{}
	for _, o := range dir.Owners() {
		for _, p := range o.Pods {
			lines = append(lines, fmt.Sprintf("%s=%s %s", p, p.Addr, p.State))
		}
	}
	return lines
}

// lines is a log handler that keeps messages.
type lines struct {
	mu  sync.Mutex
	all []string
}

func (l *lines) Enabled(context.Context, slog.Level) bool { return true }
func (l *lines) WithAttrs([]slog.Attr) slog.Handler       { return l }
func (l *lines) WithGroup(string) slog.Handler            { return l }
func (l *lines) Handle(_ context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := r.Message
	r.Attrs(func(a slog.Attr) bool { text += " " + a.String(); return true })
	l.all = append(l.all, text)
	return nil
}

func (l *lines) get() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string{}, l.all...)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// replace replaces the file by renaming, as editors do.
func replace(t *testing.T, path, text string) {
	t.Helper()
	tmp := filepath.Join(filepath.Dir(path), ".edit")
	write(t, tmp, text)
	if err := os.Rename(tmp, path); err != nil {
		t.Fatal(err)
	}
}

// run runs the source until the test ends.
func run(t *testing.T, s kube.Source) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

func waitSynced(t *testing.T, s kube.Source) {
	t.Helper()
	select {
	case <-s.Synced():
	case <-time.After(waitTimeout):
		t.Fatalf("not synced: %+v", s.Status())
	}
}
