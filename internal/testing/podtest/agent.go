package podtest

import corev1 "k8s.io/api/core/v1"

// NewAgent returns an agent's pod on a node, modified by the options in order.
func NewAgent(namespace, name, node string, options ...Option) *corev1.Pod {
	return New(namespace, name, append([]Option{Agent, OnNode(node), Container("agent")}, options...)...)
}
