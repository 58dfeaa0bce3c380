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
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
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
	return podtest.New("prod", name, podtest.UID(uid), podtest.Revision("a-5d9", "rs"),
		podtest.OnNode("n1"), podtest.Container("c", 50051), podtest.Ready(ip))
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
