# A GRPCRoute with weights, a header match and a missing backend.
include: [cart, canary]
clients: [all, redirect, redirect+permissive, proxyless]
redirects: {127.1.0.1: "10.96.0.1:80"}
targets: ["cart:80"]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: cart, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: cart, port: 80}]
  rules:
    - matches: [{headers: [{name: x-canary, value: "true"}]}]
      backendRefs: [{name: canary, port: 80}]
    - matches: [{method: {service: shop.Cart}}]
      backendRefs:
        - {name: cart, port: 80, weight: 90}
        - {name: canary, port: 80, weight: 9}
        - {name: missing, port: 80, weight: 1}
