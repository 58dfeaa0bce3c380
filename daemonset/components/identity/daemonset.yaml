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
      - env:
        - name: FINGERPOST_IDENTITY
          value: "true"
        name: agent
        securityContext:
          capabilities:
            add:
            - NET_ADMIN
