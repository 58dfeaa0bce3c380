package netpol

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
)

// Cluster holds the objects to analyze. Add all Services before the first pod.
type Cluster struct {
	services map[string][]*corev1.ServiceSpec // by namespace
	// Network plugins differ in whether an ipBlock matches pod IPs.
	matching, ignoring *reading
}

// New returns a cluster with policies that the API server has defaulted.
func New(policies []*networkingv1.NetworkPolicy) *Cluster {
	return &Cluster{
		services: map[string][]*corev1.ServiceSpec{},
		matching: newReading(policies, true),
		ignoring: newReading(policies, false),
	}
}

// AddService adds a Service, whose target ports count as declared ports of its pods.
func (c *Cluster) AddService(s *corev1.Service) {
	if len(s.Spec.Selector) > 0 {
		spec := &corev1.ServiceSpec{Selector: s.Spec.Selector, Ports: s.Spec.Ports}
		c.services[s.Namespace] = append(c.services[s.Namespace], spec)
	}
}

// AddPod adds a pod that uses mTLS, or could use it.
func (c *Cluster) AddPod(pod *corev1.Pod, ns *corev1.Namespace) {
	c.matching.addPod(pod, ns, c.services[pod.Namespace])
	c.ignoring.addPod(pod, ns, c.services[pod.Namespace])
}

// Effects returns the policies that block mTLS or that mTLS weakens with any network plugin, in their original order.
func (c *Cluster) Effects() []Effect {
	effects := c.matching.effects()
	for i, other := range c.ignoring.effects() {
		e := &effects[i]
		if len(other.Blocking) > 0 && (len(e.Blocking) == 0 || other.Example.HasTLS && !e.Example.HasTLS) {
			e.Example, e.IfBlocksIgnorePods = other.Example, true
		}
		e.Blocking, e.Opened = append(e.Blocking, other.Blocking...), append(e.Opened, other.Opened...)
		slices.Sort(e.Opened)
		slices.SortFunc(e.Blocking, func(a, b Rule) int { return cmp.Or(cmp.Compare(a.Direction, b.Direction), a.Index-b.Index) })
		e.Blocking, e.Opened = slices.Compact(e.Blocking), slices.Compact(e.Opened)
	}
	return slices.DeleteFunc(effects, func(e Effect) bool { return len(e.Blocking)+len(e.Opened) == 0 })
}
