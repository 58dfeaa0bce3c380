//go:build kind

package e2e_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
)

const (
	coldNamespace = "cold"
	coldRounds    = 5
	startupTaint  = startuptaint.Key + ":NoSchedule"
	agentLabel    = "app.kubernetes.io/name=fingerpost"
)

// event is a step of the start of a node. A phase lasts from one event to the next.
type event int

const (
	agentStarted event = iota
	agentRuns
	sourceSynced
	agentReady
	taintRemoved
	sidecarStarted
	sidecarConfigured
	applicationCalls
	callAnswered
	eventCount
)

var eventNames = [eventCount]string{
	"the agent's container starts", "the agent has its sockets", "its source has synced", "it is ready", "the taint is removed",
	"the sidecar's container starts", "the sidecar has its listeners", "the application calls", "the call is answered",
}

// timeline holds the event times of one startup, or zero for events that do not apply. The nodes share the host's
// clock.
type timeline [eventCount]time.Time

// TestColdNode prints a breakdown of the time from the start of an agent's container to a new pod's first successful
// call. That call must go through the sidecar. The baselines are pods without Fingerpost.
func TestColdNode(t *testing.T) {
	n := newColdNode(t)
	// The minimal sidecar that Kubernetes makes an application wait for.
	const emptySidecar = `[{name: sidecar, image: "workload:kind", imagePullPolicy: Never, args: [serve, -services, cold.v1.Sidecar],
    restartPolicy: Always, startupProbe: {tcpSocket: {port: 50051}, periodSeconds: 1, failureThreshold: 60}}]`
	starts := []struct {
		name string
		run  func() timeline
	}{
		{"taint", func() timeline { return n.start(coldStart{taint: true}) }},
		{"taint, checkpoint", func() timeline { return n.start(coldStart{taint: true, checkpoint: true}) }},
		{"no taint", func() timeline { return n.start(coldStart{}) }},
		{"no taint, checkpoint", func() timeline { return n.start(coldStart{checkpoint: true}) }},
		{"baseline", func() timeline { return n.startBaseline("[]") }},
		{"baseline, empty sidecar", func() timeline { return n.startBaseline(emptySidecar) }},
	}
	names, timelines := make([]string, len(starts)), make([][]timeline, len(starts))
	for range coldRounds {
		for i, s := range starts {
			names[i], timelines[i] = s.name, append(timelines[i], s.run())
		}
	}
	t.Logf("milliseconds, median (least to most) of %d rounds:\n%s", coldRounds, formatPhases(names, timelines))
}

// coldNode is a worker whose agent is removed and started again.
type coldNode struct {
	t    *testing.T
	name string
	pods int // how many were created
}

func newColdNode(t *testing.T) *coldNode {
	const taintRights = "../components/startup-taint/startup-taint.yaml"
	names := workers(t)
	n := &coldNode{t: t, name: names[1]}
	removeAll(t)
	kubectl(t, "apply", "-k", overlay()) // its agents log text, which readAgent expects
	agentsReady(t)
	t.Cleanup(func() {
		_, _ = run(cleanup(t), "", "kubectl", "taint", "node", n.name, startupTaint+"-") // fails without the taint
		for _, args := range [][]string{
			{"label", "node", n.name, "type-"},
			{"-n", agents, "set", "env", "daemonset", agents, "-c", "agent", "FINGERPOST_LIFT_TAINT-"},
			{"apply", "-k", overlay()},
			{"delete", "-f", taintRights},
			{"delete", "namespace", coldNamespace},
			{"-n", agents, "rollout", "status", "daemonset", agents},
		} {
			if _, err := run(cleanup(t), "", "kubectl", args...); err != nil {
				t.Error(err)
			}
		}
	})
	kubectl(t, "apply", "-f", taintRights)
	// Leave the agents on other nodes unchanged.
	kubectl(t, "-n", agents, "patch", "daemonset", agents, "-p", `{"spec":{"updateStrategy":{"type":"OnDelete"}}}`)
	kubectl(t, "-n", agents, "set", "env", "daemonset", agents, "-c", "agent", "FINGERPOST_LIFT_TAINT=true")
	eventually(t, waitTimeout, func() error { return apply(t, edit(t, read(t, "cold-server.yaml"), "NODE", names[0])) })
	rolledOut(t, coldNamespace, "deployment/server")
	return n
}

// coldStart describes how a node starts.
type coldStart struct {
	taint      bool // the pod is scheduled once the agent is ready; else its sidecar runs before the agent does
	checkpoint bool // the node has the checkpoint of its previous agent
}

// start starts an agent on a node without BPF programs, while an injected pod waits.
func (n *coldNode) start(s coldStart) (times timeline) {
	t := n.t
	// The DaemonSet has no pod on a node with this label.
	kubectl(t, "label", "node", n.name, "type=virtual-kubelet")
	kubectl(t, "-n", agents, "delete", "pods", "-l", agentLabel, "--field-selector", "spec.nodeName="+n.name)
	docker(t, "exec", n.name, "sh", "-c", "rm -rf /run/fingerpost-admin/bpf/*")
	if !s.checkpoint {
		docker(t, "exec", n.name, "sh", "-c", "rm -rf /var/lib/fingerpost/*")
	}
	if s.taint {
		kubectl(t, "taint", "node", n.name, startupTaint)
	}
	pod := n.createPod("labels: {}", "labels: {"+injection.Label+": envoy}", "[once,", `[once, -admin, "`+injection.AdminSocket+`",`)
	if !s.taint {
		n.waitForStatus(pod, "initContainerStatuses[0].state.running.startedAt")
	}
	kubectl(t, "label", "node", n.name, "type-")
	n.readPod(pod, &times)
	if !s.taint {
		times[sidecarStarted] = time.Time{}
	}
	n.readAgent(s, &times)
	if redirected, err := metric(t, n.name, `fingerpost_redirect_connections_total{outcome="redirected4"}`); err != nil || redirected == 0 {
		t.Errorf("%+v: the first call did not go through the sidecar (%v)", s, err)
	}
	return times
}

// startBaseline removes the taint while a pod without Fingerpost waits.
func (n *coldNode) startBaseline(initContainers string) (times timeline) {
	kubectl(n.t, "taint", "node", n.name, startupTaint)
	pod := n.createPod("initContainers: []", "initContainers: "+initContainers)
	kubectl(n.t, "taint", "node", n.name, startupTaint+"-")
	times[taintRemoved] = time.Now()
	n.readPod(pod, &times)
	return times
}

// createPod creates a caller and returns its name. The parts are those of [edit].
func (n *coldNode) createPod(parts ...string) string {
	n.pods++
	name := fmt.Sprint("caller-", n.pods)
	manifest := edit(n.t, read(n.t, "cold-caller.yaml"), append(parts, "NAME", name, "NODE", n.name)...)
	eventually(n.t, waitTimeout, func() error { return apply(n.t, manifest, "--validate=false") })
	return name
}

// waitForStatus waits until the status of a pod has a field. It watches, since polling would slow the node down.
func (n *coldNode) waitForStatus(pod, field string) {
	kubectl(n.t, "-n", coldNamespace, "wait", "pod", pod, "--for", "jsonpath={.status."+field+"}", "--timeout", waitTimeout.String())
}

// readPod waits for a caller to exit and adds its events.
func (n *coldNode) readPod(name string, times *timeline) {
	t := n.t
	n.waitForStatus(name, "containerStatuses[0].state.terminated.reason")
	var pod corev1.Pod
	if err := get(t, &pod, "-n", coldNamespace, "pod", name); err != nil {
		t.Fatal(err)
	}
	if pod.Status.ContainerStatuses[0].State.Terminated.ExitCode != 0 {
		t.Fatalf("the first call failed:\n%s", kubectl(t, "-n", coldNamespace, "logs", name, "-c", "client"))
	}
	for _, sidecar := range pod.Status.InitContainerStatuses {
		times[sidecarStarted] = n.containerStart(sidecar.ContainerID)
	}
	lines, err := logs(t, coldNamespace, name, "client", pod.CreationTimestamp.Time)
	if err != nil {
		t.Fatal(err)
	}
	events := map[string]event{"configured": sidecarConfigured, "calling": applicationCalls, "answered": callAnswered}
	for _, l := range lines {
		times[events[l.Kind]] = l.Time
	}
}

// readAgent adds the events of the node's agent.
func (n *coldNode) readAgent(s coldStart, times *timeline) {
	t := n.t
	all := pods(t, agents, agentLabel)
	pod := all[slices.IndexFunc(all, func(p corev1.Pod) bool { return p.Spec.NodeName == n.name })]
	log := kubectl(t, "-n", agents, "logs", pod.Name, "-c", "agent")
	find := func(message string) (at time.Time, rest string) {
		match := regexp.MustCompile(`time=(\S+) level=INFO msg=` + message + `(\S*)`).FindStringSubmatch(log)
		if match == nil || at.UnmarshalText([]byte(match[1])) != nil {
			t.Fatalf("%+v: the agent has not logged %s:\n%s", s, message, log)
		}
		return at, match[2]
	}
	ready, after := find("ready after=")
	sinceSync, err := time.ParseDuration(after)
	if err != nil {
		t.Fatal(err)
	}
	times[agentStarted] = n.containerStart(pod.Status.ContainerStatuses[0].ContainerID)
	times[agentRuns], _ = find(`"starting agent"`)
	times[sourceSynced], times[agentReady] = ready.Add(-sinceSync), ready
	if s.taint {
		times[taintRemoved], _ = find(`"removed startup taint"`)
	}
	if s.checkpoint {
		find(`"resumed from the checkpoint"`)
	}
}

// containerStart queries the runtime for a container's start time. Pod status has only one-second resolution.
func (n *coldNode) containerStart(id string) time.Time {
	text, err := run(n.t.Context(), "", "docker", "exec", n.name, "crictl", "inspect", strings.TrimPrefix(id, "containerd://"))
	if err != nil {
		n.t.Fatal(err)
	}
	var container struct{ Status struct{ StartedAt time.Time } }
	if err := json.Unmarshal([]byte(text), &container); err != nil {
		n.t.Fatal(err)
	}
	return container.Status.StartedAt
}

// formatPhases returns a table with a row for each phase, and a column for each name and its timelines.
func formatPhases(names []string, timelines [][]timeline) string {
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(w, "until\t"+strings.Join(names, "\t"))
	row := func(name string, span func(timeline) (from, to time.Time)) {
		cells := []string{name}
		for _, rounds := range timelines {
			var ms []int64
			for _, times := range rounds {
				if from, to := span(times); !from.IsZero() && !to.IsZero() {
					ms = append(ms, to.Sub(from).Milliseconds())
				}
			}
			cell := "-"
			if slices.Sort(ms); len(ms) > 0 {
				cell = fmt.Sprintf("%d (%d to %d)", ms[len(ms)/2], ms[0], ms[len(ms)-1])
			}
			cells = append(cells, cell)
		}
		_, _ = fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	for e := agentRuns; e < eventCount; e++ {
		row(eventNames[e], func(times timeline) (_, _ time.Time) { return slices.MaxFunc(times[:e], time.Time.Compare), times[e] })
	}
	row("the agent in all", func(times timeline) (_, _ time.Time) {
		return times[agentStarted], slices.MaxFunc(times[:sidecarStarted], time.Time.Compare)
	})
	row("in all", func(times timeline) (_, _ time.Time) {
		happened := slices.DeleteFunc(times[:], time.Time.IsZero)
		return happened[0], happened[len(happened)-1]
	})
	_ = w.Flush()
	return table.String()
}
