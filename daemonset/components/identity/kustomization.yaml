# Authenticates each client through the kernel instead of trusting its node.id. Adds the NET_ADMIN capability. The kind
# and production overlays include this component.
#
# Agents then reject unauthenticated clients. To trust their node.id instead, set FINGERPOST_REQUIRE_IDENTITY=false.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: daemonset.yaml
    # The observe and redirect components also add this capability, and set this annotation. A patch replaces the whole
    # capability list, so this patch must not be applied after theirs.
    target:
      kind: DaemonSet
      name: fingerpost
      annotationSelector: "!fingerpost.dev/bpf"
