# Generated from daemonset/chart by go generate.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: fingerpost
  namespace: fingerpost
spec:
  template:
    spec:
      containers:
      - name: agent
        resources:
          limits:
            memory: 256Mi
          requests:
            cpu: 100m
            memory: 32Mi
