# Clients resolve an ExternalName Service themselves. A strict sidecar does not call it.
clients: [on-demand, permissive, proxyless, strict]
clusters: [shop/bank.Pay]
targets: [bank.Pay]
---
apiVersion: v1
kind: Service
metadata:
  name: bank
  namespace: shop
  annotations: {fingerpost.dev/services: "443=bank.Pay", fingerpost.dev/max-requests: "50"}
spec: {type: ExternalName, externalName: bank.example.com}
