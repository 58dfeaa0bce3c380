# Three etcd members, and a client that writes continuously. The test replaces IMAGE.
apiVersion: v1
kind: Service
metadata: {name: etcd, namespace: shop}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: etcd}
  ports: [{name: client, port: 2379}, {name: peer, port: 2380}]
---
apiVersion: v1
kind: Service
metadata: {name: etcd-ready, namespace: shop}
spec:
  clusterIP: None
  selector: {app: etcd}
  ports: [{name: client, port: 2379}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd, namespace: shop}
spec:
  replicas: 3
  serviceName: etcd
  podManagementPolicy: Parallel
  minReadySeconds: 5 # for DNS and the client to learn of a new pod
  selector: {matchLabels: {app: etcd}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      enableServiceLinks: false # etcd would read them as flags
      tolerations: [{operator: Exists, effect: NoSchedule}]
      containers:
        - name: server
          image: IMAGE
          imagePullPolicy: Never
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/data/etcd
            - --heartbeat-interval=300
            - --election-timeout=3000
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --advertise-client-urls=http://$(POD).$(DOMAIN):2379
            - --initial-advertise-peer-urls=http://$(POD).$(DOMAIN):2380
            - --initial-cluster=etcd-0=http://etcd-0.$(DOMAIN):2380,etcd-1=http://etcd-1.$(DOMAIN):2380,etcd-2=http://etcd-2.$(DOMAIN):2380
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: DOMAIN, value: etcd.shop.svc.cluster.local}
          ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}]
          readinessProbe: {httpGet: {path: /health, port: client}, periodSeconds: 2, timeoutSeconds: 5}
          resources: {requests: {cpu: 50m, memory: 32Mi}}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: shop-etcd
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: caller, namespace: shop}
spec:
  selector: {matchLabels: {app: caller}}
  template:
    metadata: {labels: {app: caller}}
    spec:
      containers:
        - name: client
          image: workload:kind
          imagePullPolicy: Never
          args: [put, -target, "dns:///etcd-ready.shop.svc.cluster.local:2379"]
          resources: {requests: {cpu: 10m, memory: 16Mi}}
