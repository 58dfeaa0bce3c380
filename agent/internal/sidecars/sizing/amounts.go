package sizing

import (
	"fmt"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// amounts are a sidecar's usage, requests or limits.
type amounts struct{ millicores, mebibytes float64 }

// negligible usage causes no warning, so that the pods of quiet sidecars are never read.
var negligible = amounts{millicores: 10, mebibytes: 32}

func (a amounts) exceed(b amounts) bool {
	return a.millicores > b.millicores || a.mebibytes > b.mebibytes
}

// requestsOf returns the usage above which a pod's sidecar is undersized. A sidecar without a request shares the pod's
// resources, but loses the CPU to any container that has a request.
func requestsOf(pod *corev1.PodSpec) amounts {
	a := amounts{math.Inf(1), math.Inf(1)}
	all := slices.Concat(pod.InitContainers, pod.Containers)
	i := slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == wellknown.SidecarContainer })
	if i < 0 {
		return a
	}
	requestsCPU := func(c corev1.Container) bool { return !c.Resources.Requests.Cpu().IsZero() }
	if requestsCPU(all[i]) || slices.ContainsFunc(pod.Containers, requestsCPU) {
		a.millicores = max(float64(all[i].Resources.Requests.Cpu().MilliValue()), negligible.millicores)
	}
	if memory := all[i].Resources.Requests.Memory(); !memory.IsZero() {
		a.mebibytes = max(memory.AsApproximateFloat64()/(1<<20), negligible.mebibytes)
	}
	return a
}

// limitsOf returns the limits of a pod's sidecar, which are infinite where it has none.
func limitsOf(pod *corev1.PodSpec) amounts {
	a := amounts{math.Inf(1), math.Inf(1)}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		if c.Name != wellknown.SidecarContainer {
			continue
		}
		if cpu := c.Resources.Limits.Cpu(); !cpu.IsZero() {
			a.millicores = float64(cpu.MilliValue())
		}
		if memory := c.Resources.Limits.Memory(); !memory.IsZero() {
			a.mebibytes = memory.AsApproximateFloat64() / (1 << 20)
		}
	}
	return a
}

// diagnose returns a problem for each request that the usage exceeds. It omits the exact usage, so that the problems of
// a workload's pods can be merged.
func (a amounts) diagnose(requests, limits amounts) (problems []diagnosis.Problem) {
	if a.millicores > requests.millicores {
		problems = append(problems, diagnosis.SidecarUndersized.Raise(
			"the sidecar's call rate needs more CPU than it requests (over %.0fm), so calls can time out on a busy node",
			requests.millicores).
			Advising(advise("cpu", suggest(a.millicores, 100), limits.millicores, "m")))
	}
	if a.mebibytes > requests.mebibytes {
		problems = append(problems, diagnosis.SidecarUndersized.Raise(
			"the sidecar uses more memory than it requests (over %.0fMi), so the pod can be evicted",
			requests.mebibytes).
			Advising(advise("memory", suggest(a.mebibytes, 64), limits.mebibytes, "Mi")))
	}
	return problems
}

// advise names the annotations for a new request. Admission denies a request that exceeds the limit.
func advise(resource string, request, limit float64, unit string) string {
	prefix := "fingerpost.dev/sidecar-" + resource
	keys := prefix + "-request"
	if request > limit {
		keys = "both " + prefix + "-limit and " + keys
	}
	return fmt.Sprintf("set %s to %.0f%s on the pod template", keys, request, unit)
}

// suggest returns a request with some headroom, as a multiple of step.
func suggest(used, step float64) float64 { return math.Ceil(1.25*used/step) * step }
