package preflight

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// managedPod is a pod with the workload that would replace it.
type managedPod struct {
	name     string
	manager  nodecache.Workload // zero if the pod has no controller
	tlsLabel string
	hasTLS   bool
}

func newManagedPod(p *corev1.Pod) managedPod {
	m := managedPod{name: p.Name, tlsLabel: p.Labels[mtls.Label], hasTLS: injection.HasTLS(&p.Spec)}
	owner := namecheck.Controller(p)
	if owner == nil {
		return m
	}
	m.manager = nodecache.Workload{Namespace: p.Namespace, Kind: owner.Kind, Name: owner.Name}
	for kind, label := range map[string]string{"Deployment": "pod-template-hash", "Rollout": "rollouts-pod-template-hash"} {
		name, hasHash := strings.CutSuffix(owner.Name, "-"+p.Labels[label])
		if owner.Kind == "ReplicaSet" && hasHash {
			m.manager.Kind = kind
			m.manager.Name = name
		}
	}
	return m
}

// workloadOf returns a pod's workload, or nil if it is not one of [injectionUse.workloads].
func (u *injectionUse) workloadOf(p managedPod) *workload {
	name := strings.ToLower(p.manager.Kind) + "/" + p.manager.Name
	if i := slices.IndexFunc(u.workloads, func(w *workload) bool { return w.name == name }); i >= 0 {
		return u.workloads[i]
	}
	return nil
}

// findOutdated returns the pods that differ from what their labels ask for, by how they differ.
func (u *injectionUse) findOutdated(ns *corev1.Namespace) map[string][]managedPod {
	outdated := map[string][]managedPod{}
	if len(u.waiting) > 0 {
		outdated["these pods predate the namespace's label, or started while injection was unavailable"] = u.waiting
	}
	for _, p := range u.sidecarPods {
		mode := cmp.Or(p.tlsLabel, ns.Labels[mtls.Label])
		if w := u.workloadOf(p); w != nil {
			own := cmp.Or(w.template.Labels[mtls.Label], w.labels[mtls.Label])
			if w.isRolling && own != p.tlsLabel {
				continue // the workload's label has started a rollout
			}
			mode = cmp.Or(own, mode)
		}
		var text string
		switch { // a change between permissive and strict needs no restart
		case enablesTLS(mode) && !p.hasTLS:
			text = "these pods predate the label " + mtls.Label + ", so their sidecars have no mTLS"
		case mode == mtls.Disabled && p.hasTLS:
			text = "these pods predate the label " + mtls.Label + "=" + mtls.Disabled + ", so they still use mTLS"
		default:
			continue
		}
		outdated[text] = append(outdated[text], p)
	}
	return outdated
}

// addRestart reports the result of [injectionUse.findOutdated]. Its command has only rolling restarts, because deleting
// all pods of a workload would interrupt its calls.
func (c *cluster) addRestart(ns *corev1.Namespace, use *injectionUse, outdated map[string][]managedPod) {
	var details, restart, reinject, recreate []string
	for _, text := range slices.Sorted(maps.Keys(outdated)) {
		var names []string
		for _, p := range outdated[text] {
			names = append(names, "pod/"+p.name)
			w, target := use.workloadOf(p), format.RolloutTarget(p.manager)
			switch {
			case w != nil && w.isInjected() && injection.HasTLS(&w.template.Spec) == p.hasTLS:
				reinject = append(reinject, w.name)
			case w != nil && !w.isManual && target != "":
				restart = append(restart, target)
			default:
				recreate = append(recreate, "pod/"+p.name)
			}
		}
		details = append(details, text+": "+abbreviate(names))
	}
	restart = slices.Compact(slices.Sorted(slices.Values(restart)))
	var steps []string
	if len(restart) > 0 {
		steps = append(steps, "restart "+abbreviate(restart))
	}
	if len(recreate) > 0 {
		steps = append(steps, "recreate "+abbreviate(recreate))
	}
	if len(reinject) > 0 {
		steps = append(steps, "add the label to the original manifest of "+abbreviate(slices.Compact(reinject))+", and inject it again")
	}
	if len(use.waiting) > 0 {
		steps = append(steps, "to keep a workload without a sidecar, label it "+injection.Label+"="+injection.Never)
	}
	problem := diagnosis.RestartNeeded.Raise("%s", strings.Join(details, "; ")).Advising(strings.Join(steps, "; "))
	f := c.addProblem("namespace "+ns.Name, problem)
	if len(restart) > 0 {
		f.Command = c.Shell.command(restartWorkloads.with(ns.Name, restart))
	}
}
