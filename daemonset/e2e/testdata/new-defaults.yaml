# What v0.7.0 allows by default: an export without the operator's consent, and an enforced policy on permissive pods.
apiVersion: v1
kind: Namespace
metadata: {name: shared}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: solo, namespace: shared}
spec:
  selector: {matchLabels: {app: solo}}
  template:
    metadata:
      labels: {app: solo}
      annotations: {fingerpost.dev/export-to: "*"}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: server
          image: workload:kind
          imagePullPolicy: Never
          args: [serve, -services, shop.v1.Solo]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports: [{name: grpc, containerPort: 50051}]
          readinessProbe: {tcpSocket: {port: grpc}, periodSeconds: 2}
          resources: {requests: {cpu: 10m, memory: 16Mi}}
---
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: only-shop, namespace: shop}
spec:
  targetRefs: [{kind: DaemonSet, name: permissive-old}]
  rules:
    - name: from-shop
      sources: [{type: ServiceAccount, serviceAccount: {name: "*"}}]
      allCalls: true
