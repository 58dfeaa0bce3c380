# A new revision adds a gRPC service, which splits the destination and has no ClusterIP fallback.
clients: [all, redirect, proxyless]
redirects: {127.1.0.1: "10.96.0.1:80"}
clusters: [to/127.1.0.1/grpc.health.any, to/127.1.0.1/shop.Wishlist]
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
endpoints:
  - {addresses: [10.0.1.1], targetRef: {kind: Pod, name: cart-1, uid: cart-1}}
  - addresses: [10.0.1.2]
    targetRef: {kind: Pod, name: cart-2, uid: cart-2}
    conditions: {ready: false, serving: true, terminating: true}
  - {addresses: [10.0.1.3], targetRef: {kind: Pod, name: cart-3, uid: cart-3}}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart-1
  namespace: shop
  uid: cart-1
  labels: {app: cart, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v1, uid: cart-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart-2
  namespace: shop
  uid: cart-2
  labels: {app: cart, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  deletionTimestamp: "2026-01-01T00:00:00Z"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v1, uid: cart-v1, controller: true}]
spec: {nodeName: n2, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.2, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart-3
  namespace: shop
  uid: cart-3
  labels: {app: cart, pod-template-hash: v2}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart,shop.Wishlist"
  creationTimestamp: "2026-01-03T00:00:00Z"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v2, uid: cart-v2, controller: true}]
spec: {nodeName: n3, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.3, conditions: [{type: Ready, status: "True"}]}
