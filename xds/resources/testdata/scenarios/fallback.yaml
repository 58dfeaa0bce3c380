# Without a ready pod, calls go to unknown.sock and then to the ClusterIP, or to draining pods.
clients: [all, on-demand, permissive, proxyless, strict]
clusters: ["at/cart:80/shop.Cart", "at/cart:80/", "at/stock:80/shop.Stock"]
targets: ["cart:80"]
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec:
  clusterIP: 10.96.0.1
  selector: {app: cart}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints: []
---
apiVersion: v1
kind: Service
metadata: {name: stock, namespace: shop}
spec:
  clusterIP: 10.96.0.2
  selector: {app: stock}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: stock, namespace: shop, labels: {kubernetes.io/service-name: stock}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - addresses: [10.0.2.1]
    targetRef: {kind: Pod, name: stock-1, uid: stock-1}
    conditions: {ready: false, serving: true, terminating: true}
---
apiVersion: v1
kind: Pod
metadata:
  name: stock-1
  namespace: shop
  uid: stock-1
  labels: {app: stock, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Stock"
  deletionTimestamp: "2026-01-01T00:00:00Z"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: stock-v1, uid: stock-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.2.1, conditions: [{type: Ready, status: "True"}]}
