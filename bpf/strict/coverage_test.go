//go:build integration

package strict_test

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// A rollback keeps the pinned maps, but replaces the programs with ones that record nothing.
func TestGapOfARollbackIsMarked(t *testing.T) {
	n := newNode(t, ipv4)
	n.open()
	n.set(n.pod(false))
	older, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Type:         ebpf.CGroupSKB,
		AttachType:   ebpf.AttachCGroupInetEgress,
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 1), asm.Return()},
	})
	n.must(err)
	defer older.Close()
	egress, err := link.LoadPinnedLink(n.pins+"/strict/egress", nil)
	n.must(err)
	defer egress.Close()
	n.must(egress.Update(older))

	n.open()
	if got, err := n.filter.Callees(); err != nil || len(got) != 1 || got[0].Pod != 7 || got[0].To.Port() != 0 {
		t.Errorf("got %+v, %v; want port 0 for pod 7", got, err)
	}
}

func TestOverflowIsReportedAfterARestart(t *testing.T) {
	n := newNode(t, ipv4)
	n.open()
	m, err := ebpf.LoadPinnedMap(n.pins+"/strict/callees", nil)
	n.must(err)
	defer m.Close()
	var now unix.Timespec
	n.must(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	key := make([]byte, m.KeySize())
	for pod := range 2 * m.MaxEntries() {
		binary.NativeEndian.PutUint32(key, pod)
		n.must(m.Put(key, now.Nano()))
	}
	all, _ := n.filter.Callees()
	n.must(n.filter.RemoveCallees(all))

	n.open()
	if got, err := n.filter.Callees(); len(got) > 0 || err == nil || !strings.Contains(err.Error(), "too many") {
		t.Errorf("got %d callees and %v, want none and an overflow", len(got), err)
	}
}
