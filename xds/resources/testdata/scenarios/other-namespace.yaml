# An exported gRPC service, and a declared dependency, with a demoted pod.
pod: web-1
clients: [all, on-demand, proxyless]
clusters: [shop/auth.Users, "at/users.auth:80/auth.Users"]
targets: [auth.Users, "users.auth:80"]
adjustments: {"at/users.auth:80/auth.Users": {users-2: {weight: 0.1}}}
---
apiVersion: v1
kind: Service
metadata: {name: users, namespace: auth}
spec:
  clusterIP: 10.96.0.1
  selector: {app: users}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: users, namespace: auth, labels: {kubernetes.io/service-name: users}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.1.1], targetRef: {kind: Pod, name: users-1, uid: users-1}}
  - {addresses: [10.0.1.2], targetRef: {kind: Pod, name: users-2, uid: users-2}}
---
apiVersion: v1
kind: Pod
metadata:
  name: users-1
  namespace: auth
  uid: users-1
  labels: {app: users, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=auth.Users"
    fingerpost.dev/export-to: "shop"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: users-v1, uid: users-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: users-2
  namespace: auth
  uid: users-2
  labels: {app: users, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=auth.Users"
    fingerpost.dev/export-to: "shop"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: users-v1, uid: users-v1, controller: true}]
spec: {nodeName: n2, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.2, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  clusterIP: 10.96.0.2
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, namespace: shop, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{name: http, port: 8080}]
endpoints:
  - {addresses: [10.0.2.1], targetRef: {kind: Pod, name: web-1, uid: web-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: shop
  uid: web-1
  labels: {app: web, pod-template-hash: v1}
  annotations:
    fingerpost.dev/upstreams: "users.auth:80"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-v1, uid: web-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: http, containerPort: 8080}]}]}
status: {phase: Running, podIP: 10.0.2.1, conditions: [{type: Ready, status: "True"}]}
