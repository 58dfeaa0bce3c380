package rig

import (
	"os"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// AttachedPrograms returns the eBPF programs of one type that are attached directly to a cgroup.
func AttachedPrograms(t testing.TB, cgroup string, at ebpf.AttachType) []link.AttachedProgram {
	t.Helper()
	dir, err := os.Open(cgroup)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	result, err := link.QueryPrograms(link.QueryOptions{Target: int(dir.Fd()), Attach: at})
	if err != nil {
		t.Fatal(err)
	}
	return result.Programs
}
