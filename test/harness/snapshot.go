package harness

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func (s *APIServer) etcdData() string { return filepath.Join(s.dir, "etcd") }

func (s *APIServer) etcdSnapshot() string { return filepath.Join(s.dir, "etcd-snapshot") }

// Snapshot saves the data of etcd for RestoreSnapshot. The API server keeps running.
func (s *APIServer) Snapshot(t testing.TB) {
	t.Helper()
	// The files are consistent while etcd is paused.
	resume := Pause(t, s.etcd.Pid())
	defer resume()
	if err := os.RemoveAll(s.etcdSnapshot()); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(s.etcdSnapshot(), os.DirFS(s.etcdData())); err != nil {
		t.Fatal(err)
	}
}

// RestoreSnapshot restarts the API server and etcd from the last Snapshot. Resource versions roll back too, because
// they come from etcd's revision. This simulates an etcdutl restore without --bump-revision.
func (s *APIServer) RestoreSnapshot(t testing.TB) {
	t.Helper()
	s.api.Kill()
	s.etcd.Kill()
	if err := os.RemoveAll(s.etcdData()); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(s.etcdSnapshot(), s.etcdData()); err != nil {
		t.Fatal(err)
	}
	var err error
	if s.etcd, err = rig.Start(s.dir, "etcd", s.etcdBin, s.etcdArgs...); err != nil {
		t.Fatal(err)
	}
	if err := s.startAPI(); err != nil {
		t.Fatal(err)
	}
}
