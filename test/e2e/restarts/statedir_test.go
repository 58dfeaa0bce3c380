//go:build integration

package restarts_test

import (
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unique"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The agent limits how often it connects to a server that closes the connection. The checkpoint
// has the past attempts, so agents that restart keep to the limit.
func TestRestartsDoNotResetTheConnectionLimit(t *testing.T) {
	t.Parallel()
	w, s, k := testbed.NewManifest(t), testbed.NewNode(t), testbed.NewCheckpoint(t)
	l, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	var accepted atomic.Int32
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			accepted.Add(1)
			_, _ = io.CopyN(io.Discard, c, 1)
			_, _ = c.Write([]byte("\x00\x00\x00\x04\x00\x00\x00\x00\x00")) // an HTTP/2 SETTINGS frame
			_ = c.Close()
		}
	}()
	t.Cleanup(func() { _ = l.Close(); <-done })
	addr := l.Addr().(*net.TCPAddr)
	w.Add(testbed.NewPod("web-1-a", addr.IP.String(), addr.Port))
	w.Write()
	limited := false
	for n := range 8 {
		a := s.StartAgent(t, "--source", w.Source(), "--state-dir", k.Dir).WaitLive()
		rig.Eventually(t, testbed.Timeout, func() error {
			o := a.Owners()
			if len(o) != 1 || o[0].Knowledge != "failed" {
				return fmt.Errorf("owners %+v", o)
			}
			limited = strings.Contains(o[0].Reason, "limited")
			return nil
		})
		// The checkpoint must have each attempt.
		WaitSaved(k, func(s *nodecache.Saved) error {
			if len(s.Past) != 1 || len(s.Past[0].Calls[uint16(addr.Port)]) != int(accepted.Load()) {
				return fmt.Errorf("past %+v, accepted %d", s.Past, accepted.Load())
			}
			return nil
		})
		if a.Kill(); accepted.Load() > 5 {
			t.Fatalf("%d connections after %d starts", accepted.Load(), n+1)
		}
	}
	if !limited {
		t.Errorf("the last agent was not limited, after %d connections", accepted.Load())
	}
}

// Two agents with different owners share a state directory. The checkpoint must have the owners of
// both, whichever agent wrote last.
func TestOverlappingAgentsMergeTheirCheckpoints(t *testing.T) {
	t.Parallel()
	s, k := testbed.NewNode(t), testbed.NewCheckpoint(t)
	// Each agent has a manifest of its own.
	old, young := testbed.NewManifest(t), testbed.NewManifest(t)
	r := testbed.NewReflection()
	serve := func(w *testbed.Manifest, id string) {
		t.Helper()
		w.Serve(id, []string{"shop." + id[:strings.IndexByte(id, '-')]}, r.ServerOption())
		w.Write()
	}
	var want []string
	saved := func(id string) {
		t.Helper()
		want = append(want, "uid-"+id[:strings.LastIndexByte(id, '-')])
		slices.Sort(want)
		WaitSaved(k, func(s *nodecache.Saved) error {
			var got []string
			for _, i := range s.Infos {
				got = append(got, i.Key.UID)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Errorf("the checkpoint has %v, want %v", got, want)
			}
			return nil
		})
	}
	serve(old, "a-1-a")
	first := s.StartInstance(t, "--source", old.Source(), "--state-dir", k.Dir).WaitReady()
	saved("a-1-a")
	serve(young, "b-1-a")
	second := s.StartInstance(t, "--source", young.Source(), "--state-dir", k.Dir).WaitReady()
	saved("b-1-a")
	for i := range 3 {
		serve(old, fmt.Sprintf("c-%d-a", i))
		saved(fmt.Sprintf("c-%d-a", i))
		serve(young, fmt.Sprintf("d-%d-a", i))
		saved(fmt.Sprintf("d-%d-a", i))
	}
	// An agent that stops writes the checkpoint once more. One that is killed does not.
	serve(old, "e-1-a")
	rig.Eventually(t, testbed.Timeout, func() error {
		known := 0
		for _, o := range first.Owners() {
			if o.Knowledge == "known" {
				known++
			}
		}
		if known != 5 {
			return fmt.Errorf("%d owners are known", known)
		}
		return nil
	})
	first.Stop()
	saved("e-1-a")
	second.Kill()

	streams := r.Streams()
	all := testbed.NewManifest(t)
	all.Pods = slices.Concat(old.Pods, young.Pods)
	all.Write()
	third := s.StartInstance(t, "--source", all.Source(), "--state-dir", k.Dir).WaitReady()
	for _, o := range third.Owners() {
		if o.Origin != "checkpoint" || o.Knowledge != "known" {
			t.Errorf("owner %+v", o)
		}
	}
	if n := r.Streams() - streams; n != 0 {
		t.Errorf("%d owners were queried again", n)
	}
}

// An agent that is killed while it writes the checkpoint leaves the previous one whole. The tests
// of nodecache.Checkpoint kill a writer more often.
func TestCheckpointSurvivesAKillDuringAWrite(t *testing.T) {
	t.Parallel()
	const owners, kills = 400, 40
	s, k := testbed.NewNode(t), testbed.NewCheckpoint(t)
	w := testbed.NewManifest(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	// A large checkpoint takes long enough to write that a kill can interrupt it.
	var infos []nodecache.SavedInfo
	for i := range owners {
		infos = append(infos, nodecache.SavedInfo{
			Key: nodecache.OwnerKey{UID: fmt.Sprintf("uid-%d", i)}, Name: "ReplicaSet/x", Workload: nodecache.Workload{Namespace: "prod"},
			Info: &nodecache.Info{Collected: time.Now(), Ports: []nodecache.PortInfo{{
				Port: 1, State: nodecache.PortServes, Services: []nodecache.Service{{Name: fmt.Sprintf("shop.S%d", i)}},
				Files: []unique.Handle[string]{unique.Make(fmt.Sprintf("%d %s", i, strings.Repeat("descriptor", 2000)))},
			}}},
		})
	}
	if err := k.Save(nodecache.Saved{Infos: infos}); err != nil {
		t.Fatal(err)
	}
	log := &testbed.Output{}
	k.Log = slog.New(slog.NewTextHandler(log, nil))
	args := []string{"--source", w.Source(), "--state-dir", k.Dir}
	tmp := filepath.Join(k.Dir, "checkpoint.tmp")
	exists := func() bool {
		_, err := os.Stat(tmp)
		return err == nil
	}
	cut := 0 // kills that interrupted a write
	for n := range kills {
		_ = os.Remove(tmp)
		// An agent writes the checkpoint when it stops, but only after a change such as the arrival of its pods.
		a := s.StartAgent(t, args...).WaitReady()
		a.WaitLogged("owners=4") // the kill discards buffered log lines
		_ = a.Process.Process.Signal(syscall.SIGTERM)
		// The write is short, so look without pauses.
		for deadline := time.Now().Add(testbed.Timeout); !exists() && !notify.IsClosed(a.Done); {
			if time.Now().After(deadline) {
				t.Fatal("the agent has not begun to write")
			}
			time.Sleep(20 * time.Microsecond)
		}
		if n%2 == 1 { // also hit the end of the write, and the rename
			time.Sleep(time.Duration(rand.IntN(10)) * time.Millisecond)
		}
		a.Kill()
		if exists() {
			cut++
		}
		if text := a.Log.String(); strings.Contains(text, "set aside") {
			t.Fatalf("start %d:\n%s", n, text)
		}
		saved, err := k.Load()
		if err != nil || len(saved.Infos) < owners || log.String() != "" {
			t.Fatalf("after kill %d: %d owners, %v, %s", n, len(saved.Infos), err, log)
		}
	}
	if cut == 0 {
		t.Error("no kill interrupted a write")
	}
	// An agent that finishes its write saves all restored owners and its own.
	s.StartAgent(t, args...).WaitReady().Stop()
	WaitOwners(k, owners+1)
	t.Logf("%d of %d kills interrupted a write", cut, kills)
}

// A workload that provides a gRPC service has no pods while the agent restarts. It must stay the
// provider: the conflicting provider must not get its calls.
func TestProviderScaledToZeroIsKeptAfterARestart(t *testing.T) {
	t.Parallel()
	w, s, k := testbed.NewManifest(t), testbed.NewNode(t), testbed.NewCheckpoint(t)
	zulu, _ := w.Serve("zulu-1-a", []string{"model.Predict"})
	alpha, _ := w.Serve("alpha-1-a", []string{"model.Predict"})
	w.Objects = slices.Concat(testbed.NewService("zulu", 1, "api", zulu), testbed.NewService("alpha", 2, "api", alpha))
	w.Write()
	args := []string{"--source", w.Source(), "--state-dir", k.Dir}
	a := s.StartAgent(t, args...).WaitReady()
	a.WaitProvider("model.Predict", "zulu-1-a, 1 conflicting")
	w.Remove(zulu)
	w.Objects = slices.Concat(testbed.NewService("zulu", 1, "api"), testbed.NewService("alpha", 2, "api", alpha))
	w.Write()
	a.WaitProvider("model.Predict", ", 1 conflicting")
	a.Stop()
	a = s.StartAgent(t, args...).WaitReady()
	if got := a.Provider("model.Predict"); got != ", 1 conflicting" {
		t.Errorf("after the restart the provider is %q", got)
	}
	w.Add(zulu)
	w.Objects = slices.Concat(testbed.NewService("zulu", 1, "api", zulu), testbed.NewService("alpha", 2, "api", alpha))
	w.Write()
	a.WaitProvider("model.Predict", "zulu-1-a, 1 conflicting")
}

// An agent starts although /run is full. The only data that it writes there is its process ID,
// which only error messages need.
func TestAgentStartsOnAFullFileSystem(t *testing.T) {
	run := t.TempDir()
	if err := unix.Mount("tmpfs", run, "tmpfs", 0, "size=16k"); err != nil {
		t.Skip("no file system can be mounted here:", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(run, 0); err != nil {
			t.Error(err)
		}
	})
	s := testbed.NewNode(t)
	s.ADSSocket, s.AdminSocket = filepath.Join(run, "a", "ads.sock"), filepath.Join(run, "b", "admin.sock")
	if err := os.WriteFile(filepath.Join(run, "full"), make([]byte, 1<<20), 0o600); err == nil {
		t.Fatal("the file system is not full")
	}
	s.StartAgent(t, "--source", testbed.NewManifest(t).Write().Source()).WaitReady()
}
