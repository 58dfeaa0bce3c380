package agentclient

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// objectKinds maps kubectl's resource names and abbreviations to kinds.
var objectKinds = map[string]string{
	"po": "Pod", "pod": "Pod", "pods": "Pod",
	"svc": "Service", "service": "Service", "services": "Service",
	"deploy": "Deployment", "deployment": "Deployment", "deployments": "Deployment",
	"rs": "ReplicaSet", "replicaset": "ReplicaSet", "replicasets": "ReplicaSet",
	"sts": "StatefulSet", "statefulset": "StatefulSet", "statefulsets": "StatefulSet",
	"ds": "DaemonSet", "daemonset": "DaemonSet", "daemonsets": "DaemonSet",
	"job": "Job", "jobs": "Job",
	"rollout": "Rollout", // not the plural, which is a common name of a namespace
}

// CutKind splits a kubectl-style argument, such as deploy/cart or deployment.apps/cart, into kind and name. The kind is
// empty if the argument has none.
func CutKind(arg string) (kind, name string) {
	first, rest, ok := strings.Cut(arg, "/")
	if !ok || strings.Contains(rest, "/") {
		return "", arg
	}
	first, _, _ = strings.Cut(strings.ToLower(first), ".")
	if kind = objectKinds[first]; kind == "" {
		return "", arg
	}
	return kind, rest
}

// NormalizeKind converts an argument to the form used in rows, such as deploy/cart to Deployment/cart.
func NormalizeKind(arg string) string {
	switch kind, name := CutKind(arg); kind {
	case "":
		return arg
	case "Pod", "Service":
		return name
	default:
		return kind + "/" + name
	}
}

// Qualify prefixes a pod or workload name with the selected namespace, unless it already has one. The name may include
// a kind, as in pod/cart-7d9c5-a or deploy/cart.
func (s *Source) Qualify(name string) string {
	if namespace, rest, ok := strings.Cut(name, "/"); ok && strings.Contains(rest, "/") {
		return namespace + "/" + NormalizeKind(rest)
	}
	if s.Namespace == "" || name == "" {
		return name
	}
	if kind, _ := CutKind(name); kind == "" && strings.Contains(name, "/") {
		return name
	}
	return s.Namespace + "/" + NormalizeKind(name)
}

// WithoutKind strips the "Kind/" prefix from a name.
func WithoutKind(name string) string { return name[strings.IndexByte(name, '/')+1:] }

// IsNamed reports whether arg, with or without a kind, matches one of the names. It ignores case. deploy/NAME also
// matches a Rollout, which stored data and policies name as a Deployment.
func IsNamed(names []string, arg string) bool {
	normalized := NormalizeKind(arg)
	return slices.ContainsFunc(names, func(name string) bool {
		return strings.EqualFold(name, arg) || strings.EqualFold(name, normalized) ||
			strings.EqualFold(format.StoredWorkload(name), normalized)
	})
}

// OwnerNames returns the names that select an owner: its own name and its workload's, with and without a kind, and its
// key.
func OwnerNames(o *agent.OwnerView) []string {
	return []string{o.Name, WithoutKind(o.Name), o.Workload, WithoutKind(o.Workload), WorkloadOf(o), o.Key}
}

// WorkloadOf returns the Kind/name of an owner's workload, for display.
func WorkloadOf(o *agent.OwnerView) string {
	uid, revision, ok := strings.Cut(o.Key, "/")
	if !ok {
		return format.Workload(o.Workload, o.Name)
	}
	kind, name, _ := strings.Cut(o.Workload, "/")
	key := nodecache.OwnerKey{UID: uid, Revision: revision}
	return format.ManagerOf(nodecache.Workload{Kind: kind, Name: name}, key, o.Name).String()
}
