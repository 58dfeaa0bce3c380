# An enforced policy with method and port rules.
include: [vault]
pod: vault-1
clients: [strict]
---
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: vault, namespace: shop}
spec:
  targetRefs: [{kind: Deployment, name: vault}]
  rules:
    - name: from-web
      sources: [{type: Workload, workload: {name: web}}]
      grpc: [{service: shop.Vault, methods: [Get]}]
    - name: from-ops
      sources: [{type: ServiceAccount, serviceAccount: {namespace: ops, name: "*"}}]
      ports: [9000]
