# Hashing has no effect on the only endpoint of an ExternalName Service.
clients: [on-demand, proxyless]
clusters: [shop/bank.Pay]
targets: [bank.Pay]
---
apiVersion: v1
kind: Service
metadata:
  name: bank
  namespace: shop
  annotations: {fingerpost.dev/services: "443=bank.Pay", fingerpost.dev/load-balancer: "hash:x-user"}
spec: {type: ExternalName, externalName: bank.example.com}
