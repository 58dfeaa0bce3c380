//go:build linux

package priority

import (
	"bytes"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/cgroupfs"
)

// weightFactor is the sidecar's weight relative to the rest of its pod. A flooded sidecar leaves the application a
// quarter of the pod's CPU time.
const weightFactor = 3

// scale describes the CPU weights of a cgroup version.
type scale struct {
	file            string
	lowest, highest int
	// ofRequest returns the highest weight that a runtime gives a CPU request, in millicores.
	ofRequest func(millis int64) int
}

var scales = []scale{
	{file: "cpu.weight", lowest: 1, highest: 10_000, ofRequest: weightOfRequest},
	{file: "cpu.shares", lowest: 2, highest: 262_144, ofRequest: sharesOfRequest},
}

func sharesOfRequest(millis int64) int { return int(min(max(millis*1024/1000, 2), 262_144)) }

// weightOfRequest uses the conversion of runc 1.3.2 and crun 1.23, which maps 1,024 shares to 100. Earlier versions give
// lower weights.
func weightOfRequest(millis int64) int {
	l := math.Log2(float64(sharesOfRequest(millis)))
	return int(math.Ceil(math.Pow(10, (l*l+125*l)/612-7.0/34)))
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

	request  int64 // in millicores, when the container was found
	assigned int   // the last weight that the runtime set; the agent never goes below it
	last     int   // the weight after the last adjustment; zero before the first
}

// adjust sets the weight to a multiple of the other containers' weights. It uses their actual weights instead of their
// requests, because runtimes differ in how they convert requests for cgroup v2.
func (c *container) adjust() error {
	current, err := c.weightOf(c.dir)
	if err != nil {
		return err
	}
	switch {
	case c.last == 0: // an earlier agent may have raised it
		c.assigned = min(current, c.scale.ofRequest(c.request))
	case current != c.last:
		c.assigned = current
	}
	c.last = current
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
// CRI-O has an empty cgroup with the default weight instead.
func (c *container) applicationWeight() int {
	total := 0
	seesProcesses := hasProcesses(c.dir) // the sidecar is running
	for _, dir := range cgroupfs.Children(filepath.Dir(c.dir)) {
		if _, isContainer := containerIDOf(dir); !isContainer || dir == c.dir {
			continue
		}
		weight, err := c.weightOf(dir) // fails if the container has just exited
		isEmpty := seesProcesses && !hasProcesses(dir)
		if err == nil && weight > c.scale.lowest && !isEmpty {
			total += weight
		}
	}
	return max(total, c.scale.lowest)
}

// hasProcesses reports whether a cgroup or a descendant has a process. cgroup v1 lists no processes of other PID
// namespaces, so used CPU time counts too.
func hasProcesses(dir string) bool {
	if readCounter(filepath.Join(dir, "cgroup.events"), "populated ") > 0 || readCounter(filepath.Join(dir, "cpuacct.usage"), "") > 0 {
		return true
	}
	pids, _ := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	return len(pids) > 0 || slices.ContainsFunc(cgroupfs.Children(dir), hasProcesses)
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
