package agentclient

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/format"
)

// objectKinds are the names by which kubectl takes the kinds of objects that commands here are about.
var objectKinds = map[string]string{
	"po": "Pod", "pod": "Pod", "pods": "Pod",
	"svc": "Service", "service": "Service", "services": "Service",
	"deploy": "Deployment", "deployment": "Deployment", "deployments": "Deployment",
	"rs": "ReplicaSet", "replicaset": "ReplicaSet", "replicasets": "ReplicaSet",
	"sts": "StatefulSet", "statefulset": "StatefulSet", "statefulsets": "StatefulSet",
	"ds": "DaemonSet", "daemonset": "DaemonSet", "daemonsets": "DaemonSet",
	"job": "Job", "jobs": "Job",
}

// CutKind returns the kind and name of an argument as kubectl takes it, such as deploy/cart or
// deployment.apps/cart. The kind is empty if there is none.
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

// NormalizeKind returns an argument of a list with the kind as rows have it: deploy/cart as Deployment/cart.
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

// Qualify adds the namespace to the name of a pod or workload that has none. The name may have its kind, such as
// pod/cart-7d9c5-a or deploy/cart.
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

// WithoutKind returns NAME of Kind/NAME.
func WithoutKind(name string) string { return name[strings.IndexByte(name, '/')+1:] }

// IsNamed reports whether an argument is one of the names of an object, with or without a kind. Upper and lower case count
// as equal.
func IsNamed(names []string, arg string) bool {
	normalized := NormalizeKind(arg)
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, arg) || strings.EqualFold(name, normalized) })
}

// OwnerNames returns the names of an owner and of its workload, with and without their kind, and its key.
func OwnerNames(o *agent.OwnerView) []string {
	return []string{o.Name, WithoutKind(o.Name), o.Workload, WithoutKind(o.Workload), format.Workload(o.Workload, o.Name), o.Key}
}
