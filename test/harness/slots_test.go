//go:build integration

package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

// ownSlots returns slots that no other process uses. File locks also exclude each other within one process.
func ownSlots(t *testing.T, name string, count int) slots {
	s := slots{name: fmt.Sprint(name, "-", os.Getpid()), count: count}
	t.Cleanup(func() {
		dir, _ := tools.Dir()
		files, _ := filepath.Glob(filepath.Join(dir, "."+s.name+"-*"))
		for _, file := range files {
			_ = os.Remove(file)
		}
	})
	return s
}

func isLocked(name string) bool {
	unlock, err := lockFile(name, unix.LOCK_EX|unix.LOCK_NB)
	if err == nil {
		unlock()
	}
	return err != nil
}

func TestAPIServerWaitsForItsTurnToStart(t *testing.T) {
	machineStarting := starting
	starting = ownSlots(t, "starting", 1)
	defer func() { starting = machineStarting }()
	endOtherStart, err := starting.acquire()
	if err != nil {
		t.Fatal(err)
	}

	Tool(t, "kube-apiserver")
	started := make(chan error, 1)
	go func() {
		s, err := NewAPIServer()
		if err == nil {
			s.Close()
		}
		started <- err
	}()
	rig.Until(t, 10*time.Minute, "the server is first in the queue", func() bool {
		return len(started) > 0 || isLocked(starting.name+"-queue")
	})
	if len(started) > 0 {
		t.Error("the server did not wait")
	}
	endOtherStart()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	rig.Until(t, time.Minute, "the server has released its slot", func() bool { return !isLocked(starting.name + "-0") })
}

func TestServersOfOneProcessShareASlot(t *testing.T) {
	s := sharedSlot{slots: ownSlots(t, "shared", 1)}
	releaseFirst, err := s.acquire()
	if err != nil {
		t.Fatal(err)
	}
	releaseSecond, err := s.acquire()
	if err != nil {
		t.Fatal(err)
	}
	releaseFirst()
	releaseFirst()
	if !isLocked(s.slots.name + "-0") {
		t.Error("the slot is free while the second server runs")
	}
	releaseSecond()
	rig.Until(t, time.Minute, "the slot is free", func() bool { return !isLocked(s.slots.name + "-0") })
}
