//go:build linux

package priority

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/cgroupfs"
)

// weightFactor is the sidecar's weight relative to the rest of its pod. A flooded sidecar leaves the application a
// quarter of the pod's CPU time.
const weightFactor = 3

// scale describes the CPU weights of a cgroup version.
type scale struct {
	file            string
	lowest, highest int
}

var scales = []scale{
	{file: "cpu.weight", lowest: 1, highest: 10_000},
	{file: "cpu.shares", lowest: 2, highest: 262_144},
}

func scaleOf(dir string) (s scale, hasCPU bool) {
	for _, s := range scales {
		if _, err := os.Stat(filepath.Join(dir, s.file)); err == nil {
			return s, true
		}
	}
	return scale{}, false
}

// container is the cgroup of a running sidecar.
type container struct {
	dir        string // in the hierarchy of the CPU controller
	unifiedDir string // in cgroup v2; empty if the container has no cgroup there
	scale      scale

	assigned int // the last weight that another program set; the agent never goes below it
	last     int // the weight after the last adjustment
}

// adjust sets the weight to a multiple of the other containers' weights. It uses their actual weights instead of their
// requests, because runtimes differ in how they convert requests for cgroup v2.
func (c *container) adjust() error {
	current, err := c.weightOf(c.dir)
	if err != nil {
		return err
	}
	if current != c.last {
		c.assigned = current
		c.last = current
	}
	want := max(c.assigned, min(weightFactor*c.applicationWeight(), c.scale.highest))
	if want == current {
		return nil
	}
	if err := c.setWeight(want); err != nil {
		return err
	}
	c.last = want
	return nil
}

// applicationWeight returns the total weight of the pod's other containers. The idle pause container has the lowest
// weight, and would be a large part of a small total, so containers with that weight count only if there are no others.
func (c *container) applicationWeight() int {
	total := 0
	for _, dir := range cgroupfs.Children(filepath.Dir(c.dir)) {
		if _, isContainer := containerIDOf(dir); !isContainer || dir == c.dir {
			continue
		}
		weight, err := c.weightOf(dir) // fails if the container has just exited
		if err == nil && weight > c.scale.lowest {
			total += weight
		}
	}
	return max(total, c.scale.lowest)
}

func (c *container) weightOf(dir string) (int, error) {
	text, err := os.ReadFile(filepath.Join(dir, c.scale.file))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(bytes.TrimSpace(text)))
}

// setWeight is the agent's only write to a cgroup.
func (c *container) setWeight(weight int) error {
	f, err := os.OpenFile(filepath.Join(c.dir, c.scale.file), os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strconv.Itoa(weight))
	return errors.Join(err, f.Close())
}

// hasExited reports whether the runtime has removed the cgroup.
func (c *container) hasExited() bool {
	_, err := os.Stat(filepath.Join(c.dir, c.scale.file))
	return err != nil
}

// quotaPeriod is the kubelet's period for CPU limits.
const quotaPeriod = 100 * time.Millisecond

// delays are the total times for which a container was short of CPU.
type delays struct {
	waiting   time.Duration // with a thread waiting for a CPU; zero without pressure stall information
	throttled time.Duration // in periods in which it reached its CPU limit
}

func (c *container) readDelays() (d delays) {
	d.throttled = readCounter(filepath.Join(c.dir, "cpu.stat"), "nr_throttled ") * quotaPeriod
	if c.unifiedDir != "" {
		d.waiting = readCounter(filepath.Join(c.unifiedDir, "cpu.pressure"), "total=") * time.Microsecond
	}
	return d
}

// readCounter returns the number between the first occurrence of prefix and the end of its line, or zero.
func readCounter(file, prefix string) time.Duration {
	text, _ := os.ReadFile(file)
	_, rest, _ := strings.Cut(string(text), prefix)
	number, _, _ := strings.Cut(rest, "\n")
	n, _ := strconv.ParseInt(number, 10, 64)
	return time.Duration(n)
}
