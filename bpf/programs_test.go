//go:build integration

package bpf_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
	"github.com/fingerpost/fingerpost/test/harness"
)

// make test-all runs this test on the host's kernel, and make verify-bpf on Debian's kernels.
func TestEveryProgramLoadsWithTheAgentsCapabilities(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: loading eBPF programs requires root")
	}
	if err := cgroup.Permitted(ebpf.SockOps); err != nil {
		t.Fatal(err)
	}
	forEachProgram(t, func(t *testing.T, spec *ebpf.CollectionSpec, p *ebpf.ProgramSpec) {
		if !harness.KernelAtLeast(5, 15) {
			replaceHelpersOfLinux515(t, p)
		}
		loaded, err := harness.AsAgent(func() (*ebpf.Collection, error) { return ebpf.NewCollection(spec) })
		if err != nil {
			log := cgroup.VerifierLog(err)
			t.Fatalf("%v\n%s", err, log[max(0, len(log)-2000):])
		}
		loaded.Close()
	})
}

// replaceHelpersOfLinux515 lets Linux 5.10, which stands in for 5.15, verify a program that calls a helper of 5.15.
// The replacement also returns an unknown number.
func replaceHelpersOfLinux515(t *testing.T, p *ebpf.ProgramSpec) {
	for i, in := range p.Instructions {
		if p.Type == ebpf.SockOps && in.IsBuiltinCall() && in.Constant == int64(asm.FnGetNetnsCookie) {
			t.Log("bpf_get_netns_cookie requires Linux 5.15 in a sockops program; verifying the rest")
			p.Instructions[i].Constant = int64(asm.FnGetSocketCookie)
		}
	}
}

// Which narrow writes a verifier rejects depends on the kernel's backports, so the kernels of the matrix cannot show
// that a program loads on all. See words.h.
func TestProgramsWriteWholeWordsToTheStack(t *testing.T) {
	forEachProgram(t, func(t *testing.T, _ *ebpf.CollectionSpec, p *ebpf.ProgramSpec) {
		var source fmt.Stringer
		for _, in := range p.Instructions {
			if in.Source() != nil {
				source = in.Source()
			}
			if in.OpCode.Class().IsStore() && in.Dst == asm.RFP && in.OpCode.Size() != asm.DWord {
				t.Errorf("%v writes less than a word, near %v", in, source)
			}
		}
	})
}

// forEachProgram runs a subtest for each program of each compiled object. The collection has only that program.
func forEachProgram(t *testing.T, test func(*testing.T, *ebpf.CollectionSpec, *ebpf.ProgramSpec)) {
	objects, err := filepath.Glob("*/*.o")
	if err != nil || len(objects) == 0 {
		t.Fatalf("found no eBPF objects: %v", err)
	}
	for _, object := range append(objects, "../agent/internal/kernel/bypass/program_bpfel.o") {
		spec, err := ebpf.LoadCollectionSpec(object)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range slices.Sorted(maps.Keys(spec.Programs)) {
			one := spec.Copy()
			one.Programs = map[string]*ebpf.ProgramSpec{name: one.Programs[name]}
			t.Run(filepath.Base(filepath.Dir(object))+"/"+name, func(t *testing.T) { test(t, one, one.Programs[name]) })
		}
	}
}
