package netpol

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// The directions, named like the fields of a policy's spec.
const ingress, egress = "ingress", "egress"

// policy is a NetworkPolicy with parsed selectors.
type policy struct {
	*networkingv1.NetworkPolicy
	pods  labels.Selector
	rules map[string][]*rule // has a key for each direction in which the policy isolates its pods
}

// Rule identifies a rule of a policy.
type Rule struct {
	Direction string // ingress or egress
	Index     int
}

type rule struct {
	Rule
	policy *policy
	peers  []peer                           // empty: all
	ports  []networkingv1.NetworkPolicyPort // empty: all
}

// peer reports whether an entry of a rule's from or to matches a pod.
type peer func(*corev1.Pod, *corev1.Namespace) bool

func parsePolicy(o *networkingv1.NetworkPolicy, blocksMatchPods bool) *policy {
	p := &policy{NetworkPolicy: o, pods: selector(&o.Spec.PodSelector), rules: map[string][]*rule{}}
	add := func(id Rule, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
		r := &rule{Rule: id, policy: p, ports: ports}
		for _, entry := range peers {
			r.peers = append(r.peers, parsePeer(entry, o.Namespace, blocksMatchPods))
		}
		p.rules[id.Direction] = append(p.rules[id.Direction], r)
	}
	if slices.Contains(o.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
		p.rules[ingress] = nil
		for i, r := range o.Spec.Ingress {
			add(Rule{ingress, i}, r.From, r.Ports)
		}
	}
	if slices.Contains(o.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
		p.rules[egress] = nil
		for i, r := range o.Spec.Egress {
			add(Rule{egress, i}, r.To, r.Ports)
		}
	}
	return p
}

// selector parses a selector. A missing selector matches everything.
func selector(s *metav1.LabelSelector) labels.Selector {
	if s == nil {
		return labels.Everything()
	}
	parsed, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return parsed
}

func parsePeer(entry networkingv1.NetworkPolicyPeer, namespace string, blocksMatchPods bool) peer {
	if entry.IPBlock != nil {
		return func(pod *corev1.Pod, _ *corev1.Namespace) bool { return blocksMatchPods && inBlock(entry.IPBlock, pod) }
	}
	pods, namespaces := selector(entry.PodSelector), selector(entry.NamespaceSelector)
	return func(pod *corev1.Pod, ns *corev1.Namespace) bool {
		return (entry.NamespaceSelector != nil || pod.Namespace == namespace) &&
			namespaces.Matches(labels.Set(ns.Labels)) && pods.Matches(labels.Set(pod.Labels))
	}
}

func inBlock(block *networkingv1.IPBlock, pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.PodIPs, func(ip corev1.PodIP) bool {
		addr, _ := netip.ParseAddr(ip.IP) // invalid addresses and prefixes match nothing
		contains := func(cidr string) bool {
			prefix, _ := netip.ParsePrefix(cidr)
			return prefix.Contains(addr)
		}
		return contains(block.CIDR) && !slices.ContainsFunc(block.Except, contains)
	})
}

func (r *rule) hasPeer(pod *corev1.Pod, ns *corev1.Namespace) bool {
	return len(r.peers) == 0 || slices.ContainsFunc(r.peers, func(matches peer) bool { return matches(pod, ns) })
}

// hasPort reports whether the rule covers a TCP port of a server.
func (r *rule) hasPort(server *group, port uint16) bool {
	return len(r.ports) == 0 || slices.ContainsFunc(r.ports, func(p networkingv1.NetworkPolicyPort) bool {
		switch {
		case p.Protocol != nil && *p.Protocol != corev1.ProtocolTCP:
			return false
		case p.Port == nil:
			return true
		case p.Port.Type == intstr.String:
			return server.portNames[p.Port.StrVal] == port
		case p.EndPort != nil:
			return p.Port.IntVal <= int32(port) && int32(port) <= *p.EndPort
		}
		return p.Port.IntVal == int32(port)
	})
}
