# Observes the outcome of TCP connections on the node. Adds the BPF and NET_ADMIN capabilities and a writable mount of
# the host's cgroups, through which the agent also raises the CPU weight of sidecars. The kind and production
# overlays include this component.
#
# The eBPF program is unloaded when the agent exits, so nothing remains on the node.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: daemonset.yaml
    # The redirect component adds a superset of this patch.
    target:
      kind: DaemonSet
      name: fingerpost
      annotationSelector: "!fingerpost.dev/bpf"
