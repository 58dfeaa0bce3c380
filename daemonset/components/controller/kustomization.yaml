# Deploys the controller, which is required for mTLS, for clients in namespaces that forbid hostPath volumes, and for
# CLI access by non-administrators. Agents then also serve xDS over TLS on port 9643. See docs/operations/install.md.
# Add to your overlay:
#
#   components: [../../components/controller]
#
# The image is named fingerpost. Set yours under images: in the same overlay.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - authorization.yaml
  - authorization-rules.yaml
  - controller.yaml
  - view.yaml
patches:
  - path: daemonset.yaml
