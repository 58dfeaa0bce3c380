# A route's retries and timeouts override the workload's retries.
clients: [on-demand, permissive, proxyless]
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
    fingerpost.dev/retry-on: "internal"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v1, uid: cart-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: cart, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: cart, port: 80}]
  rules:
    - retry: {attempts: 3, backoff: 50ms, codes: [503]}
      timeouts: {request: 10s, backendRequest: 2s}
      backendRefs: [{name: cart, port: 80}]
