{{- $bpf := or .Values.observe.enabled .Values.redirect.enabled }}
{{- $priority := and $bpf .Values.identity.enabled .Values.sidecarPriority.enabled }}
{{- /*
Environment variables that set flags; agent.env overrides them. Throughout this file, optional list items come first,
where kustomize patches insert them, so that migrating from kustomize to the chart does not restart the agents.
*/}}
{{- $env := dict }}
{{- if .Values.podMonitor.enabled }}
{{- /*
Prometheus scrapes from other nodes, so listen on all node addresses. The port serves only /metrics, /live and
/ready.
*/}}
{{- $_ := set $env "FINGERPOST_HTTP_ADDRESS" ":9641" }}
{{- end }}
{{- if ne .Values.logs.format "text" }}
{{- $_ := set $env "FINGERPOST_LOG_FORMAT" .Values.logs.format }}
{{- end }}
{{- if ne .Values.logs.level "info" }}
{{- $_ := set $env "FINGERPOST_LOG_LEVEL" .Values.logs.level }}
{{- end }}
{{- if .Values.redirect.enabled }}
{{- $_ := set $env "FINGERPOST_REDIRECT" "true" }}
{{- $_ := set $env "FINGERPOST_REDIRECT_DIR" "/run/fingerpost-admin/bpf" }}
{{- end }}
{{- if include "fingerpost.balancesDetectedPorts" . }}
{{- $_ := set $env "FINGERPOST_BALANCE_DETECTED_PORTS" "true" }}
{{- end }}
{{- /* identity and observe turn on whenever the agent has the capabilities, so disable them explicitly. */}}
{{- if and $bpf (not .Values.identity.enabled) }}
{{- $_ := set $env "FINGERPOST_IDENTITY" "false" }}
{{- end }}
{{- if and .Values.redirect.enabled (not .Values.observe.enabled) }}
{{- $_ := set $env "FINGERPOST_OBSERVE" "false" }}
{{- end }}
{{- if $priority }}
{{- $_ := set $env "FINGERPOST_SIDECAR_PRIORITY" "true" }}
{{- end }}
{{- if .Values.startupTaint.enabled }}
{{- $_ := set $env "FINGERPOST_LIFT_TAINT" "true" }}
{{- end }}
{{- with .Values.injection.image }}
{{- $_ := set $env "FINGERPOST_SIDECAR_IMAGE" . }}
{{- end }}
{{- /* A pod in the host's network has the node's resolv.conf, so the agent cannot detect the domain. */}}
{{- if ne .Values.clusterDomain "cluster.local" }}
{{- $_ := set $env "FINGERPOST_CLUSTER_DOMAIN" .Values.clusterDomain }}
{{- end }}
{{- $tls := include "fingerpost.clientsTLS" . }}
{{- if $tls }}
{{- $_ := set $env "FINGERPOST_CLIENT_ADDRESS" ":9643" }}
{{- end }}
{{- if gt (int .Values.agent.budgetFactor) 1 }}
{{- $_ := set $env "FINGERPOST_BUDGET_FACTOR" (toString (int .Values.agent.budgetFactor)) }}
{{- end }}
{{- range $name, $value := .Values.agent.env }}
{{- $_ := set $env $name (toString $value) }}
{{- end }}
{{- /* This annotation keeps kustomize components from patching twice. */}}
{{- $annotations := dict }}
{{- if $bpf }}
{{- $_ := set $annotations "fingerpost.dev/bpf" (.Values.redirect.enabled | ternary "redirect" "observe") }}
{{- end }}
{{- /* Without this annotation, agents of v0.7.0 open no tunnels to the pods on this node. */}}
{{- $podAnnotations := dict "fingerpost.dev/bootstrap-version" "6" }}
{{- /* The upgrade check looks for the effects of new defaults only if an agent lacks this annotation. */}}
{{- $_ := set $podAnnotations "upgrade.fingerpost.dev/safe-defaults" "true" }}
{{- if .Values.redirect.enabled }}
{{- /* Avoids the "Defaulted container" message from kubectl exec and kubectl logs. */}}
{{- $_ := set $podAnnotations "kubectl.kubernetes.io/default-container" "agent" }}
{{- end }}
{{- $name := dict "app.kubernetes.io/name" "fingerpost" -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: fingerpost
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list . $name $annotations) | nindent 2 }}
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
      maxSurge: {{ .Values.agent.maxSurge }}
      maxUnavailable: {{ .Values.agent.maxUnavailable }}
  # A new agent that crashes within this time stops the rollout. With maxSurge, the old agent takes the sockets back.
  minReadySeconds: 10
  template:
    metadata:
      labels:
        {{- merge (dict) $name .Values.agent.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        {{- merge $podAnnotations .Values.agent.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: fingerpost
      {{- with .Values.agent.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      # The host can always reach its own pods, and the agent can start before the CNI plugin.
      hostNetwork: true
      # A Service named fingerpost would set variables such as FINGERPOST_PORT, which
      # the agent would read as flags.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- with .Values.agent.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Agents cannot run on Windows or on virtual nodes.
      nodeSelector:
        {{- merge (dict "kubernetes.io/os" "linux") .Values.agent.nodeSelector | toYaml | nindent 8 }}
      affinity:
        {{- with .Values.agent.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey .Values.agent.affinity "nodeAffinity") }}
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: type, operator: NotIn, values: [virtual-kubelet]}
                  - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
        {{- end }}
      {{- if .Values.redirect.enabled }}
      initContainers:
        # Mounts the bpf file system on nodes that lack it (kind and some minimal distributions), and mounts the agents'
        # directory in it below the admin volume. It never fails. Doing this here keeps the agent unprivileged.
        - name: mount-bpffs
          image: {{ include "fingerpost.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [mount-bpffs, --mount-namespace=/host/proc/1/ns/mnt, --pins=/run/fingerpost-admin/bpf]
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
          securityContext:
            privileged: true
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: processes
              mountPath: /host/proc
              readOnly: true
      {{- end }}
      containers:
        - name: agent
          image: {{ include "fingerpost.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            {{- concat (list "agent" "--source=kube" "--takeover") .Values.agent.args | toYaml | nindent 12 }}
          env:
            {{- range $name, $value := $env }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
            {{- if and .Values.identity.enabled (not (hasKey $env "FINGERPOST_IDENTITY")) }}
            # Set explicitly, this makes the agent reject unauthenticated clients.
            - name: FINGERPOST_IDENTITY
              value: "true"
            {{- end }}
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
            {{- include "fingerpost.resources" .Values.agent.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            {{- if .Values.redirect.enabled }}
            # containerd's default profile denies writes to the bpf file system.
            appArmorProfile:
              type: Unconfined
            {{- end }}
            capabilities:
              drop: [ALL]
              {{- if $bpf }}
              add: [BPF, NET_ADMIN]
              {{- else if .Values.identity.enabled }}
              add: [NET_ADMIN]
              {{- end }}
            seccompProfile:
              type: {{ .Values.agent.seccompProfile }}
            {{- with .Values.agent.seLinuxType }}
            seLinuxOptions:
              type: {{ . }}
            {{- end }}
          volumeMounts:
            {{- if $tls }}
            # The agent's token for the controller, and the CA certificate.
            - name: controller
              mountPath: /var/run/secrets/fingerpost
              readOnly: true
            {{- end }}
            {{- if $bpf }}
            - name: cgroups
              mountPath: /host/sys/fs/cgroup
              {{- if not $priority }}
              readOnly: true
              {{- if semverCompare ">=1.31-0" .Capabilities.KubeVersion.Version }}
              # With cgroup v1, each controller is a mount of its own.
              recursiveReadOnly: IfPossible
              {{- end }}
              {{- end }}
            {{- end }}
            - name: ads
              mountPath: /run/fingerpost
            - name: admin
              mountPath: /run/fingerpost-admin
            - name: state
              mountPath: /var/lib/fingerpost
      volumes:
        {{- if $tls }}
        - name: controller
          projected:
            sources:
              - serviceAccountToken:
                  audience: fingerpost
                  expirationSeconds: 3600
                  path: token
              # The controller may start after the agent.
              - configMap:
                  name: fingerpost-ca
                  optional: true
        {{- end }}
        {{- if .Values.redirect.enabled }}
        - name: processes
          hostPath:
            path: /proc
            type: Directory
        {{- end }}
        {{- if $bpf }}
        - name: cgroups
          hostPath:
            path: /sys/fs/cgroup
            type: Directory
        {{- end }}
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
