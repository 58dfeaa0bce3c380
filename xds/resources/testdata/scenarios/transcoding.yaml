# An HTTPRoute transcodes JSON requests for a method with an HTTP rule.
clients: [on-demand]
reflection:
  cart-1:
    name: cart.proto
    package: shop
    messageType: [{name: Item}]
    service:
      - name: Cart
        method:
          - {name: Get, inputType: .shop.Item, outputType: .shop.Item, options: {"[google.api.http]": {get: /v1/cart}}}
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
    - backendRefs: [{name: cart, port: 80}]
