# The dialed address selects the IP family.
clients: [redirect]
redirects: {127.1.0.1: "10.96.0.1:80", 127.1.0.2: "[fd96::1]:80"}
clusters: [shop/shop.Cart, to/127.1.0.1/shop.Cart, to/127.1.0.2/shop.Cart]
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec:
  clusterIP: 10.96.0.1
  selector: {app: cart}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
  clusterIPs: [10.96.0.1, "fd96::1"]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.1.1], targetRef: {kind: Pod, name: cart-1, uid: cart-1}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart-v6, namespace: shop, labels: {kubernetes.io/service-name: cart}}
addressType: IPv6
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: ["fd00::1:1"], targetRef: {kind: Pod, name: cart-1, uid: cart-1}}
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
status: {phase: Running, podIP: 10.0.1.1, podIPs: [{ip: 10.0.1.1}, {ip: "fd00::1:1"}], conditions: [{type: Ready, status: "True"}]}
