# Generated from daemonset/chart by go generate.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  annotations:
    fingerpost.dev/bpf: observe
  name: fingerpost
  namespace: fingerpost
spec:
  template:
    spec:
      containers:
      - env:
        - name: FINGERPOST_SIDECAR_PRIORITY
          value: "true"
        - name: FINGERPOST_IDENTITY
          value: "true"
        name: agent
        securityContext:
          capabilities:
            add:
            - BPF
            - NET_ADMIN
        volumeMounts:
        - mountPath: /host/sys/fs/cgroup
          name: cgroups
      volumes:
      - hostPath:
          path: /sys/fs/cgroup
          type: Directory
        name: cgroups
