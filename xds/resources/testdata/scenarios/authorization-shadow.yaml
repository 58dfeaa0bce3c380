# A shadow policy denies nothing.
include: [vault]
pod: vault-1
clients: [strict]
---
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: trial, namespace: shop}
spec:
  mode: Shadow
  targetRefs: [{kind: Namespace}]
  rules: [{name: from-cart, sources: [{type: Workload, workload: {name: cart}}]}]
