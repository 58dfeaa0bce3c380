# Generated from daemonset/chart by go generate.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  annotations:
    fingerpost.dev/bpf: redirect
  name: fingerpost
  namespace: fingerpost
spec:
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: agent
    spec:
      containers:
      - env:
        - name: FINGERPOST_REDIRECT
          value: "true"
        - name: FINGERPOST_REDIRECT_DIR
          value: /run/fingerpost-admin/bpf
        - name: FINGERPOST_SIDECAR_PRIORITY
          value: "true"
        - name: FINGERPOST_IDENTITY
          value: "true"
        name: agent
        securityContext:
          appArmorProfile:
            type: Unconfined
          capabilities:
            add:
            - BPF
            - NET_ADMIN
        volumeMounts:
        - mountPath: /host/sys/fs/cgroup
          name: cgroups
      initContainers:
      - args:
        - mount-bpffs
        - --mount-namespace=/host/proc/1/ns/mnt
        - --pins=/run/fingerpost-admin/bpf
        image: fingerpost
        imagePullPolicy: IfNotPresent
        name: mount-bpffs
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
        securityContext:
          privileged: true
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /host/proc
          name: processes
          readOnly: true
      volumes:
      - hostPath:
          path: /proc
          type: Directory
        name: processes
      - hostPath:
          path: /sys/fs/cgroup
          type: Directory
        name: cgroups
