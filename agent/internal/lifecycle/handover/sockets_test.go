package handover

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

func newPaths(t *testing.T) Paths {
	dir, err := os.MkdirTemp("", "fp-") // t.TempDir can exceed the length of a socket path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return Paths{
		ADS:     filepath.Join(dir, "ads.sock"),
		Unknown: filepath.Join(dir, "unknown.sock"),
		Admin:   filepath.Join(dir, "admin.sock"),
	}
}

func mustOpen(t *testing.T, p Paths, replace bool) *sockets {
	t.Helper()
	s, err := open(p, replace, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	return s
}

func checkInUse(t *testing.T, p Paths) {
	t.Helper()
	for _, replace := range []bool{false, true} {
		var inUse *socket.InUseError
		if _, err := open(p, replace, nil); !errors.As(err, &inUse) {
			t.Errorf("open with replace %t: %v", replace, err)
		}
	}
}

func TestLockedSocketsCannotBeTaken(t *testing.T) {
	p := newPaths(t)
	holder := mustOpen(t, p, false)
	checkInUse(t, p)
	if !holder.areAtPaths() || !holder.admin.IsAtPath() || !holder.request.IsAtPath() {
		t.Error("the failed attempt removed a socket")
	}
}

func TestPredecessorLeavesTheSocketsOfItsSuccessorAlone(t *testing.T) {
	p := newPaths(t)
	predecessor := mustOpen(t, p, false)
	if err := predecessor.unlock(true); err != nil {
		t.Fatal(err)
	}
	successor := mustOpen(t, p, true)
	if predecessor.areAtPaths() || predecessor.relock() == nil {
		t.Error("the predecessor still holds the sockets")
	}
	predecessor.close()
	if !successor.areAtPaths() || !successor.admin.IsAtPath() || !successor.request.IsAtPath() {
		t.Error("the predecessor removed a socket of its successor")
	}
}

func TestSocketsThatNoSuccessorTookAreLockedAgain(t *testing.T) {
	p := newPaths(t)
	holder := mustOpen(t, p, false)
	if err := errors.Join(holder.unlock(true), holder.relock()); err != nil {
		t.Fatal(err)
	}
	checkInUse(t, p)
}

// Pods mount the directory of the ADS socket, and must not be able to lock anything.
func TestLocksAndRequestsAreBesideTheAdminSocket(t *testing.T) {
	p := Paths{ADS: "/run/pods/ads.sock", Admin: "/run/admin/admin.sock"}
	for _, path := range []string{p.Lock(p.ADS), p.Lock(p.Admin), p.Request()} {
		if filepath.Dir(path) != "/run/admin" {
			t.Errorf("%s is not beside the admin socket", path)
		}
	}
	if p.Lock(p.ADS) == p.Lock("/run/other/ads.sock") || p.Lock(p.ADS) != p.Lock("/run//pods/ads.sock") {
		t.Error("the lock file does not follow from the cleaned path of its socket")
	}
}
