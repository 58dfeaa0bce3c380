package tlsstatus

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/mtls/plaintextports"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Values of the injection label.
const injectEnvoy, injectGRPC = "envoy", "grpc"

// trafficPerStep is the number of examples in [mtls.Step.Rejected]. A port can have thousands of outside callers.
const trafficPerStep = 10

func enablesTLS(label string) bool { return label == mtls.Permissive || label == mtls.Strict }

// workloadOf returns the object that a user changes for a pod, as KIND/NAME.
func workloadOf(pod *nodecache.Pod) string {
	if name := mtls.WorkloadOf(pod.Workload.Kind, pod.Workload.Name); name != pod.Workload.Name {
		return "CronJob/" + name
	}
	return format.Manager(pod.Common).String()
}

func newStep(action mtls.Action, pod *nodecache.Pod, cause, fix string) mtls.Step {
	return mtls.Step{Action: action, Namespace: pod.Namespace, Workload: workloadOf(pod), Cause: cause, Fix: fix}
}

// isAboutOther reports whether a step changes another workload than the pod's.
func isAboutOther(step mtls.Step, pod *nodecache.Pod) bool {
	return step.Namespace != pod.Namespace || step.Workload != workloadOf(pod)
}

// addStep adds a step, or its traffic to an equal step.
func addStep(row *mtls.PodStatus, step mtls.Step) {
	i := slices.IndexFunc(row.Steps, func(s mtls.Step) bool {
		return s.Namespace == step.Namespace && s.Workload == step.Workload && s.Cause == step.Cause && s.Command == step.Command
	})
	if i < 0 {
		row.Steps = append(row.Steps, step)
		return
	}
	known := &row.Steps[i]
	for _, traffic := range step.Rejected {
		if len(known.Rejected) < trafficPerStep && !slices.Contains(known.Rejected, traffic) {
			known.Rejected = append(known.Rejected, traffic)
		}
	}
}

// restartStep returns a step that replaces a pod. subject is how the fix refers to the pod.
func restartStep(action mtls.Action, pod *nodecache.Pod, subject, cause string) mtls.Step {
	step := newStep(action, pod, cause, "restart "+subject)
	step.Command = format.RestartCommand(format.Manager(pod.Common), pod.Name)
	switch {
	case pod.Workload.Kind == "Job":
		step.Fix = "wait until the Job has ended, or " + step.Fix
	case step.Command == "":
		step.Fix += " by deleting it and creating it again"
	}
	return step
}

// reconnectStep returns the step for a caller that sends plaintext although both pods support mTLS.
func reconnectStep(caller *nodecache.Pod) mtls.Step {
	return restartStep(mtls.Reconnect, caller, "the caller",
		"the connection predates mTLS between these pods, or was opened while mTLS was unavailable")
}

// openPortStep returns the step for callers that cannot use mTLS. alternative is the fix that keeps the port closed.
func openPortStep(pod *nodecache.Pod, port uint16, cause, alternative string) mtls.Step {
	step := newStep(mtls.OpenPort, pod, cause,
		alternative+", or open the port to all callers with the server's annotation "+annotations.PlaintextPorts)
	plaintextports.Add(&step, append([]uint16{port}, pod.PlaintextPorts...)...)
	return step
}

// enableStep returns the step that gives mTLS to a pod without it. subject is how the cause refers to the pod. If the
// pod cannot get mTLS, or has opted out, the action is [mtls.Repair] and there is no command.
func (s Sources) enableStep(pod *nodecache.Pod, subject string) mtls.Step {
	own := cmp.Or(s.specOf(pod), &spec{})
	namespaceInject, namespaceTLS := s.Store.InjectionLabels(pod.Namespace)
	inject := cmp.Or(own.inject, namespaceInject)
	tls := cmp.Or(own.tls, namespaceTLS)
	optedOut := func(label, value, wanted string) mtls.Step {
		return newStep(mtls.Repair, pod, subject+" has no sidecar with mTLS, because of its label "+label+"="+value,
			"set that label to "+wanted)
	}
	switch {
	case pod.HostNetwork:
		return newStep(mtls.Repair, pod, subject+" uses the host network", "disable hostNetwork")
	case inject == injectGRPC:
		return newStep(mtls.Repair, pod, subject+" is a proxyless gRPC client, which cannot use mTLS", enableTLS)
	case own.inject != "" && own.inject != injectEnvoy && !own.hasSidecar:
		return optedOut(wellknown.InjectLabel, own.inject, injectEnvoy)
	case own.tls == mtls.Disabled:
		return optedOut(mtls.Label, own.tls, mtls.Permissive)
	case inject == injectEnvoy && enablesTLS(tls) && !own.read.IsZero():
		cause := subject + " has no sidecar yet, because it predates the labels of its namespace"
		if own.hasSidecar {
			cause = subject + " has a sidecar that predates the label " + mtls.Label
		}
		if len(s.view(pod).Endpoints) > 0 {
			return restartStep(mtls.RestartServer, pod, "the pod", cause)
		}
		return restartStep(mtls.RestartClient, pod, "the pod", cause)
	}
	step := newStep(mtls.Enable, pod, subject+" has no sidecar with mTLS", enableTLS)
	if own.hasSidecar {
		step.Cause = subject + " has a sidecar without mTLS"
		step.Fix = "give it the label " + mtls.Label
	}
	labels := []string{wellknown.InjectLabel + "=" + injectEnvoy}
	if !enablesTLS(tls) {
		labels = append(labels, mtls.Label+"="+mtls.Permissive)
	}
	switch kind, _, _ := strings.Cut(step.Workload, "/"); kind {
	case "Deployment", "StatefulSet", "DaemonSet", "Rollout", "CronJob":
		step.Command = shell.Command("kubectl -n %s label %s %s --overwrite", pod.Namespace, format.Resource(step.Workload), labels)
	default:
		step.Fix += ", by creating it again with the labels " + strings.Join(labels, " and ")
	}
	return step
}

// addOwnSteps adds what a pod's spec needs, whether or not it has had any traffic.
func (s Sources) addOwnSteps(row *mtls.PodStatus, r *kube.Record) {
	_, namespaceTLS := s.Store.InjectionLabels(r.Namespace)
	hasTLS := r.TLS != nodecache.TLSDisabled
	if r.IsTerminating() || r.HostNetwork || !hasTLS && !enablesTLS(namespaceTLS) {
		return
	}
	switch own := s.specOf(&r.Pod); {
	case own == nil:
		addStep(row, newStep(mtls.Repair, &r.Pod, "its agent could not read the pod from the API server", "try again"))
	case hasTLS:
		for _, p := range own.hostPorts {
			if !slices.Contains(r.PlaintextPorts, p.Container) {
				addStep(row, hostPortStep(&r.Pod, p))
			}
		}
	default:
		if step := s.enableStep(&r.Pod, "the pod"); step.Action != mtls.Repair {
			addStep(row, step)
		}
	}
}

// addRepairs adds a step for each fault of a pod's mTLS, and for missing evidence.
func addRepairs(row *mtls.PodStatus, pod *nodecache.Pod, faults []string) {
	for _, fault := range faults {
		addStep(row, newStep(mtls.Repair, pod, fault, ""))
	}
	if len(faults) == 0 && !row.PlaintextComplete {
		addStep(row, restartStep(mtls.Repair, pod, "the pod", "its node has not recorded all of its plaintext traffic"))
	}
}

// addCalleeStep adds the step for a pod's gRPC calls to a pod without mTLS, which fail once the caller is strict.
func (s Sources) addCalleeStep(row *mtls.PodStatus, from, to *nodecache.Pod) {
	step := s.enableStep(to, "the pod")
	step.Rejected = []string{"calls from " + from.Namespace + "/" + workloadOf(from)}
	addStep(row, step)
}

// addServiceSteps is like [Sources.addCalleeStep], for the current endpoints of a Service (NAMESPACE/NAME).
func (s Sources) addServiceSteps(row *mtls.PodStatus, from *nodecache.Pod, id string) {
	namespace, name, _ := strings.Cut(id, "/")
	service := s.Directory.Service(nodecache.Name{Namespace: namespace, Name: name})
	if service == nil {
		return
	}
	for _, e := range service.Endpoints {
		switch to := cmp.Or(s.Store.WithUID(e.Endpoint.Pod), s.Store.At(e.Addr)); {
		case to != nil && needsPlaintext(to):
			s.addCalleeStep(row, from, &to.Pod)
		case to == nil && !service.Selects:
			addStep(row, newStep(mtls.Repair, from, "it calls Service "+id+", whose endpoints are not pods with mTLS",
				"keep it permissive with the label "+mtls.Label+"="+mtls.Permissive))
		}
	}
}

// Predecessors returns rows with the steps for the callers of replaced pods. Without them, the rollout that precedes
// strict mode would hide a caller that is rare.
func (s Sources) Predecessors(ctx context.Context) []mtls.PodStatus {
	return withSpecs(ctx, s, labelsTTL, Sources.predecessors)
}

func (s Sources) predecessors() (rows []mtls.PodStatus) {
	s.dialers = map[publishedPort][]*nodecache.Pod{}
	for _, c := range s.Strict.FormerPlaintextCallers() {
		if found, ok := s.explainForSuccessor(c); ok {
			rows = append(rows, mtls.PodStatus{
				Pod:           found.server.String(),
				PlaintextFrom: []mtls.Plaintext{found.describe()},
				Steps:         []mtls.Step{found.describedStep()},
			})
		}
	}
	return rows
}
