# Session affinity, for calls and tunnels.
clients: [on-demand, redirect+permissive, proxyless]
redirects: {127.1.0.1: "10.96.0.1:80"}
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart", tunnel/127.1.0.1]
targets: [shop.Cart, "cart:80"]
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec:
  clusterIP: 10.96.0.1
  selector: {app: cart}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
  sessionAffinity: ClientIP
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.1.1], targetRef: {kind: Pod, name: cart-1, uid: cart-1}}
  - {addresses: [10.0.1.2], targetRef: {kind: Pod, name: cart-2, uid: cart-2}}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart-1
  namespace: shop
  uid: cart-1
  labels: {app: cart, pod-template-hash: v1, fingerpost.dev/tls: permissive}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v1, uid: cart-v1, controller: true}]
spec:
  nodeName: n1
  containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.1.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: cart-2
  namespace: shop
  uid: cart-2
  labels: {app: cart, pod-template-hash: v1, fingerpost.dev/tls: permissive}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v1, uid: cart-v1, controller: true}]
spec:
  nodeName: n2
  containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.1.2, conditions: [{type: Ready, status: "True"}]}
