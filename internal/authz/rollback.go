package authz

import "slices"

// The CRD of v0.2.0 lacks the field ports. The API server would prune it, and a rule with only sources and ports would
// then allow all calls. The controller therefore records the field's use on the CRD, and the admission policy in the
// chart's rollback-guard.yaml denies that rollback.
const (
	// CRDName is the name of the CustomResourceDefinition.
	CRDName = Resource + "." + Group
	// PortsAnnotation, on the CRD, lists the first few policies that use ports, or is [PortsUnused].
	PortsAnnotation = "fingerpost.dev/ports-used-by"
	PortsUnused     = "none"

	// CRDsPath and PoliciesPath are the API paths of all CRDs and all policies.
	CRDsPath     = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	PoliciesPath = "/apis/" + APIVersion + "/" + Resource
)

// PortsUsage is the part of a stored policy that shows whether it uses ports.
type PortsUsage struct {
	Metadata struct{ Namespace, Name string }
	Spec     struct{ Rules []struct{ Ports []int } }
}

// UsesPorts reports whether a rule of the policy has ports.
func (u *PortsUsage) UsesPorts() bool {
	return slices.ContainsFunc(u.Spec.Rules, func(r struct{ Ports []int }) bool { return r.Ports != nil })
}

// String returns the policy's NAMESPACE/NAME.
func (u *PortsUsage) String() string { return u.Metadata.Namespace + "/" + u.Metadata.Name }

// FormatPortsUsers returns the value of [PortsAnnotation] for the named policies.
func FormatPortsUsers(policies []string) string {
	const shown = 10
	if len(policies) == 0 {
		return PortsUnused
	}
	return abbreviate(slices.Sorted(slices.Values(policies)), shown)
}
