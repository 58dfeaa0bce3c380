package format

import (
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Manager returns the object that manages a pod. The agent records both Deployments and Argo Rollouts as
// ReplicaSet/NAME. The two differ in the label with the template hash, and only a Deployment's hash is a revision.
func Manager(pod *nodecache.Common) nodecache.Workload {
	return ManagerOf(pod.Workload, pod.Owner, pod.OwnerName)
}

// ManagerOf is like [Manager], for the owner of a workload with the given key and Kind/name.
func ManagerOf(w nodecache.Workload, key nodecache.OwnerKey, owner string) nodecache.Workload {
	switch {
	case w.Kind != "ReplicaSet" || owner == w.String():
	case key.Revision == "":
		w.Kind = "Rollout"
	default:
		w.Kind = "Deployment"
	}
	return w
}

// RolloutTarget returns the argument of kubectl rollout restart for the result of [Manager], such as deployment/cart.
// It returns "" for kinds that the command does not support.
func RolloutTarget(w nodecache.Workload) string {
	switch w.Kind {
	case "Deployment", "StatefulSet", "DaemonSet":
		return strings.ToLower(w.Kind) + "/" + w.Name
	}
	return ""
}

// RestartCommand returns the shell command that replaces a pod, given the result of [Manager]. If the manager supports
// a rolling restart, the command replaces all of its pods. It returns "" for pods that nothing would recreate, or whose
// work would be lost.
func RestartCommand(w nodecache.Workload, pod string) string {
	if target := RolloutTarget(w); target != "" {
		return shell.Command("kubectl -n %s rollout restart %s", w.Namespace, target)
	}
	switch w.Kind {
	case "Rollout": // equivalent to kubectl argo rollouts restart, which needs a plugin
		return shell.Command("kubectl -n %s patch rollout.argoproj.io/%s --type=merge", w.Namespace, w.Name) +
			` -p "{\"spec\":{\"restartAt\":\"$(date -u +%FT%TZ)\"}}"`
	case "", "Pod", "Node", "Job", "Workflow", "TaskRun", "SparkApplication":
		return ""
	}
	return DeletePodCommand(w.Namespace, pod)
}

// DeletePodCommand returns the shell command that deletes a pod, so that its controller recreates it.
func DeletePodCommand(namespace, pod string) string {
	return shell.Command("kubectl -n %s delete pod %s", namespace, pod)
}
