# Three servers behind a headless Service, and a client that load-balances with round_robin.
apiVersion: v1
kind: Service
metadata: {name: ring, namespace: shop}
spec:
  clusterIP: None
  selector: {app: member}
  ports: [{name: grpc, port: 50051}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: member, namespace: shop}
spec:
  replicas: 3
  minReadySeconds: 3 # for DNS and the client to learn of a new pod
  selector: {matchLabels: {app: member}}
  template:
    metadata: {labels: {app: member}}
    spec:
      containers:
        - name: server
          image: workload:kind
          imagePullPolicy: Never
          args: [serve, -services, shop.v1.Cart, -linger, 2s]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports: [{name: grpc, containerPort: 50051}]
          readinessProbe: {tcpSocket: {port: grpc}, periodSeconds: 1}
          resources: {requests: {cpu: 10m, memory: 16Mi}}
---
# On the control plane, so that all calls cross the node network.
apiVersion: apps/v1
kind: Deployment
metadata: {name: caller, namespace: shop}
spec:
  selector: {matchLabels: {app: caller}}
  template:
    metadata: {labels: {app: caller}}
    spec:
      nodeSelector: {node-role.kubernetes.io/control-plane: ""}
      tolerations: [{operator: Exists, effect: NoSchedule}]
      containers:
        - name: client
          image: workload:kind
          imagePullPolicy: Never
          args: [call, -services, "shop.v1.Cart@dns:///ring.shop.svc.cluster.local:50051", -streams, "1", -timeout, 3s]
          resources: {requests: {cpu: 10m, memory: 16Mi}}
