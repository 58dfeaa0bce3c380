package strict

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// coverageMap tells the next agent whether the recorded callees are complete. No program uses it.
const coverageMap = "coverage"

// The keys of coverageMap.
const (
	recorderKey uint32 = iota // ID of the last attached egress program that records callees
	overflowKey               // when recent callees may last have been evicted, in ns of the monotonic clock
	coverageKeys
)

// recentPeriod is the age up to which missing callees matter.
const recentPeriod = 24 * time.Hour

func coverageSpec() *ebpf.MapSpec {
	return &ebpf.MapSpec{Name: coverageMap, Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: coverageKeys}
}

// attachedEgress returns the ID of the egress program in the pinned link, or 0 if it is unknown.
func (f *Filter) attachedEgress() uint64 {
	l, err := link.LoadPinnedLink(filepath.Join(f.dir, programProgEgress), nil)
	if err != nil {
		return 0
	}
	defer l.Close()
	info, err := l.Info()
	if err != nil {
		return 0
	}
	return uint64(info.Program)
}

// markUnrecorded adds a [Callee] with port 0 for each pod, unless the attached programs record into this filter's map.
// They do not before the first start on a node, or after the map was replaced.
func (f *Filter) markUnrecorded() error {
	var recorder uint64
	if f.objects.Maps[coverageMap].Lookup(recorderKey, &recorder) == nil && recorder != 0 && recorder == f.attachedEgress() {
		return nil
	}
	boot, err := bootTime()
	if err != nil {
		return err
	}
	for _, pod := range f.addresses.entries {
		key := programCaller{To: programPort{Pod: pod.Id}}
		if err := f.objects.Maps[programMapCallees].Put(key, uint64(time.Since(boot))); err != nil {
			return fmt.Errorf("failed to start recording plaintext destinations: %w", err)
		}
	}
	return nil
}

// checkOverflow takes the current number of recent callees, and returns an error if others may have been evicted.
func (f *Filter) checkOverflow(recent int, boot time.Time) error {
	coverage, size := f.objects.Maps[coverageMap], int(f.objects.Maps[programMapCallees].MaxEntries())
	// Each CPU reserves up to 128 entries, so evictions begin before the map is full.
	if cpus, err := ebpf.PossibleCPU(); recent >= size/2 && (err != nil || recent+128*(cpus+1) >= size) {
		if err := coverage.Put(overflowKey, uint64(time.Since(boot))); err != nil {
			return fmt.Errorf("failed to record an overflow of plaintext destinations: %w", err)
		}
	}
	var at uint64
	if err := coverage.Lookup(overflowKey, &at); err != nil {
		return fmt.Errorf("failed to check for an overflow of plaintext destinations: %w", err)
	}
	if at != 0 && time.Since(boot.Add(time.Duration(at))) < recentPeriod {
		return errors.New("the node's mTLS pods have too many plaintext destinations to record")
	}
	return nil
}
