# Raw tunnels to a pod, to a Service, and to an unassigned address.
clients: [redirect+strict]
redirects: {127.1.0.1: "10.0.2.1:5432", 127.1.0.2: "10.96.0.2:5432"}
clusters: [tunnel/127.1.0.1/raw, tunnel/127.1.0.2/raw, tunnel/127.1.0.9/raw]
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec:
  clusterIP: 10.96.0.2
  selector: {app: db}
  ports: [{name: sql, port: 5432, targetPort: 5432}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: db, namespace: shop, labels: {kubernetes.io/service-name: db}}
addressType: IPv4
ports: [{name: sql, port: 5432}]
endpoints:
  - {addresses: [10.0.2.1], targetRef: {kind: Pod, name: db-1, uid: db-1}}
  - {addresses: [10.0.2.2], targetRef: {kind: Pod, name: db-2, uid: db-2}}
---
apiVersion: v1
kind: Pod
metadata:
  name: db-1
  namespace: shop
  uid: db-1
  labels: {app: db, pod-template-hash: v1, fingerpost.dev/tls: permissive}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: db-v1, uid: db-v1, controller: true}]
spec:
  nodeName: n1
  containers: [{name: app, ports: [{name: sql, containerPort: 5432}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.2.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: db-2
  namespace: shop
  uid: db-2
  labels: {app: db, pod-template-hash: v1, fingerpost.dev/tls: permissive}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: db-v1, uid: db-v1, controller: true}]
spec:
  nodeName: n2
  containers: [{name: app, ports: [{name: sql, containerPort: 5432}]}]
  initContainers:
    - name: fingerpost-envoy
      restartPolicy: Always
      ports: [{name: fingerpost-tls, containerPort: 15008}, {name: fingerpost-tcp, containerPort: 15003}]
status: {phase: Running, podIP: 10.0.2.2, conditions: [{type: Ready, status: "True"}]}
