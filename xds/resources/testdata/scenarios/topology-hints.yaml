# EndpointSlice hints, and internalTrafficPolicy: Local.
include: [zones]
clients: [on-demand]
clusters: ["at/stock:80/shop.Stock", "at/logs:80/shop.Logs"]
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
    hints: {forZones: [{name: a}]}
  - addresses: [10.0.2.2]
    targetRef: {kind: Pod, name: stock-2, uid: stock-2}
    conditions: {ready: false, serving: true, terminating: true}
    hints: {forZones: [{name: a}]}
  - addresses: [10.0.2.3]
    targetRef: {kind: Pod, name: stock-3, uid: stock-3}
    hints: {forZones: [{name: b}]}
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
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: stock-v1, uid: stock-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.2.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: stock-2
  namespace: shop
  uid: stock-2
  labels: {app: stock, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Stock"
  deletionTimestamp: "2026-01-01T00:00:00Z"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: stock-v1, uid: stock-v1, controller: true}]
spec: {nodeName: n2, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.2.2, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: stock-3
  namespace: shop
  uid: stock-3
  labels: {app: stock, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Stock"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: stock-v1, uid: stock-v1, controller: true}]
spec: {nodeName: n3, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.2.3, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Service
metadata: {name: logs, namespace: shop}
spec:
  clusterIP: 10.96.0.3
  selector: {app: logs}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
  internalTrafficPolicy: Local
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: logs, namespace: shop, labels: {kubernetes.io/service-name: logs}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.3.1], targetRef: {kind: Pod, name: logs-1, uid: logs-1}}
  - {addresses: [10.0.3.2], targetRef: {kind: Pod, name: logs-2, uid: logs-2}}
---
apiVersion: v1
kind: Pod
metadata:
  name: logs-1
  namespace: shop
  uid: logs-1
  labels: {app: logs, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Logs"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: logs-v1, uid: logs-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.3.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: logs-2
  namespace: shop
  uid: logs-2
  labels: {app: logs, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Logs"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: logs-v1, uid: logs-v1, controller: true}]
spec: {nodeName: n2, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.3.2, conditions: [{type: Ready, status: "True"}]}
