# What make test-kind MODE=lean installs: agents with the lean watch of large
# clusters. The cluster has six nodes, since four agents are relays.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../on-demand
patches:
  - target: {kind: DaemonSet, name: fingerpost}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: FINGERPOST_POD_WATCH, value: lean}}
