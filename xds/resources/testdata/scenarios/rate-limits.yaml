# Rate limits are in the inbound route table. The gRPC port accepts neither raw nor CONNECT tunnels.
pod: vault-1
clients: [strict]
---
apiVersion: v1
kind: Pod
metadata:
  name: vault-1
  namespace: shop
  uid: vault-1
  labels: {fingerpost.dev/tls: strict}
  annotations:
    fingerpost.dev/services: "50051=shop.Vault"
    fingerpost.dev/rate-limits: "100/s, ops/* unlimited, web shop.Vault/Open 30/m"
spec:
  nodeName: n1
  containers: [{name: app, ports: [{name: grpc, containerPort: 50051}, {name: admin, containerPort: 9000}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.9.1, conditions: [{type: Ready, status: "True"}]}
