# Round robin with slow start, and consistent hashing.
clients: [on-demand, permissive, proxyless]
clusters: [shop/shop.Cart, "at/stock:80/shop.Stock"]
targets: [shop.Cart, "stock:80"]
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
    fingerpost.dev/load-balancer: "round-robin"
    fingerpost.dev/slow-start: "30s"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-v1, uid: cart-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.1, conditions: [{type: Ready, status: "True"}]}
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
  - {addresses: [10.0.2.1], targetRef: {kind: Pod, name: stock-1, uid: stock-1}}
  - {addresses: [10.0.2.2], targetRef: {kind: Pod, name: stock-2, uid: stock-2}}
---
apiVersion: v1
kind: Pod
metadata:
  name: stock-1
  namespace: shop
  uid: stock-1
  labels: {app: stock, pod-template-hash: v1, fingerpost.dev/tls: permissive}
  annotations:
    fingerpost.dev/services: "50051=shop.Stock"
    fingerpost.dev/load-balancer: "hash:x-user"
    fingerpost.dev/locality: "node"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: stock-v1, uid: stock-v1, controller: true}]
spec:
  nodeName: n1
  containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.2.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: stock-2
  namespace: shop
  uid: stock-2
  labels: {app: stock, pod-template-hash: v1, fingerpost.dev/tls: permissive}
  annotations:
    fingerpost.dev/services: "50051=shop.Stock"
    fingerpost.dev/load-balancer: "hash:x-user"
    fingerpost.dev/locality: "node"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: stock-v1, uid: stock-v1, controller: true}]
spec:
  nodeName: n2
  containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.2.2, conditions: [{type: Ready, status: "True"}]}
