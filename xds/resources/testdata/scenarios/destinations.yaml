# Every kind of destination in one table: loaded and unloaded rules, hedging, and headless Services with and without rules.
options: {maxPreloadedBackends: -1, tracing: "otlp:collector:4317"}
clients: [redirect]
redirects:
  127.1.0.1: "10.96.0.1:80"
  127.1.0.2: "10.96.0.2:80"
  127.1.0.3: "10.96.0.3:80"
  127.1.0.4: "10.0.4.1:50051"
  127.1.0.5: "10.0.5.1:50051"
clusters:
  - to/127.1.0.1/grpc.health.any
  - to/127.1.0.4/grpc.health.any
  - to/127.1.0.5/grpc.health.any
  - member/127.1.0.4/grpc.health.any
---
apiVersion: v1
kind: Service
metadata: {name: loaded, namespace: shop}
spec:
  clusterIP: 10.96.0.1
  selector: {app: loaded}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: loaded, namespace: shop, labels: {kubernetes.io/service-name: loaded}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.1.1], targetRef: {kind: Pod, name: loaded-1, uid: loaded-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: loaded-1
  namespace: shop
  uid: loaded-1
  labels: {app: loaded, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: loaded-v1, uid: loaded-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.1.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: loaded, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: loaded}]
  rules:
    - backendRefs: [{name: loaded, port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: unloaded, namespace: shop}
spec:
  clusterIP: 10.96.0.2
  selector: {app: unloaded}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: unloaded, namespace: shop, labels: {kubernetes.io/service-name: unloaded}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.2.1], targetRef: {kind: Pod, name: unloaded-1, uid: unloaded-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: unloaded-1
  namespace: shop
  uid: unloaded-1
  labels: {app: unloaded, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: unloaded-v1, uid: unloaded-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.2.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: unloaded, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: unloaded}]
  rules:
    - backendRefs: [{name: unloaded, port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: hedged, namespace: shop}
spec:
  clusterIP: 10.96.0.3
  selector: {app: hedged}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hedged, namespace: shop, labels: {kubernetes.io/service-name: hedged}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.3.1], targetRef: {kind: Pod, name: hedged-1, uid: hedged-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: hedged-1
  namespace: shop
  uid: hedged-1
  labels: {app: hedged, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
    fingerpost.dev/hedge-delay: 20ms
    fingerpost.dev/idempotent-methods: shop.Cart/Get
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: hedged-v1, uid: hedged-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.3.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Service
metadata: {name: members, namespace: shop, annotations: {fingerpost.dev/balance-headless: "true"}}
spec:
  clusterIP: None
  selector: {app: members}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: members, namespace: shop, labels: {kubernetes.io/service-name: members}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.4.1], targetRef: {kind: Pod, name: members-1, uid: members-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: members-1
  namespace: shop
  uid: members-1
  labels: {app: members, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
    fingerpost.dev/hedge-delay: 20ms
    fingerpost.dev/idempotent-methods: shop.Cart/Get
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: members-v1, uid: members-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.4.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Service
metadata: {name: routed-members, namespace: shop, annotations: {fingerpost.dev/balance-headless: "true"}}
spec:
  clusterIP: None
  selector: {app: routed-members}
  ports: [{name: grpc, port: 80, targetPort: 50051}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: routed-members, namespace: shop, labels: {kubernetes.io/service-name: routed-members}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints:
  - {addresses: [10.0.5.1], targetRef: {kind: Pod, name: routed-members-1, uid: routed-members-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: routed-members-1
  namespace: shop
  uid: routed-members-1
  labels: {app: routed-members, pod-template-hash: v1}
  annotations:
    fingerpost.dev/services: "50051=shop.Cart"
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: routed-members-v1, uid: routed-members-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]}
status: {phase: Running, podIP: 10.0.5.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: routed-members, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: routed-members}]
  rules:
    - backendRefs: [{name: loaded, port: 80}]
