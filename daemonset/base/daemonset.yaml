# Generated from daemonset/chart by go generate.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: fingerpost
  namespace: fingerpost
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
spec:
  # A DaemonSet's selector cannot change, so it is the same in all releases.
  selector:
    matchLabels:
      app.kubernetes.io/name: fingerpost
  updateStrategy:
    type: RollingUpdate
    # With maxSurge, the new agent starts alongside the old one and takes over its sockets when ready. That needs room
    # for a second agent, which the scheduler makes on a full node by preempting pods.
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
  # A new agent that crashes within this time stops the rollout. With maxSurge, the old agent takes the sockets back.
  minReadySeconds: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/name: fingerpost
      annotations:
        fingerpost.dev/bootstrap-version: "6"
        upgrade.fingerpost.dev/safe-defaults: "true"
    spec:
      serviceAccountName: fingerpost
      priorityClassName: "system-node-critical"
      # The host can always reach its own pods, and the agent can start before the CNI plugin.
      hostNetwork: true
      # A Service named fingerpost would set variables such as FINGERPOST_PORT, which
      # the agent would read as flags.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      tolerations:
        - operator: Exists
      # Agents cannot run on Windows or on virtual nodes.
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: type, operator: NotIn, values: [virtual-kubelet]}
                  - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
      containers:
        - name: agent
          image: fingerpost
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --source=kube
            - --takeover
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: spec.nodeName
            # The namespace of the other agents, and of the Lease that elects the Event writer.
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.namespace
            # The pod on which the agent publishes its key fingerprint.
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.name
            - name: POD_UID
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.uid
            # The memory limit in bytes.
            - name: MEMORY_LIMIT
              valueFrom:
                resourceFieldRef:
                  resource: limits.memory
                  divisor: "1"
          # No ports are declared. With hostNetwork they would become host ports, and
          # the second agent of a rollout could not be scheduled on the node.
          startupProbe:
            exec:
              command: [/fingerpost, status]
            periodSeconds: 2
            failureThreshold: 30
            timeoutSeconds: 5
          # Liveness only requires a response and the sockets. An agent that is not ready or has a stale source still serves
          # its open streams. On a saturated node, the command needs several seconds just to start.
          livenessProbe:
            exec:
              command: [/fingerpost, status]
            periodSeconds: 20
            timeoutSeconds: 15
          readinessProbe:
            exec:
              command: [/fingerpost, status, --ready]
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - name: ads
              mountPath: /run/fingerpost
            - name: admin
              mountPath: /run/fingerpost-admin
            - name: state
              mountPath: /var/lib/fingerpost
      volumes:
        # Applications mount this directory read-only, to reach ads.sock.
        - name: ads
          hostPath:
            path: /run/fingerpost
            type: DirectoryOrCreate
        # Only the agent mounts this directory.
        - name: admin
          hostPath:
            path: /run/fingerpost-admin
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: /var/lib/fingerpost
            type: DirectoryOrCreate
