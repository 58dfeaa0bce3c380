{{- if .Values.controller.enabled }}
{{- $name := dict "app.kubernetes.io/name" "fingerpost-controller" }}
{{- if not .Values.controller.priorityClassName }}
# With webhook injection, other pods can depend on the controller, so it is scheduled before them. It must not preempt
# them: a rollout starts a new replica while the old one is still terminating.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: fingerpost-controller
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
value: 1000000000
preemptionPolicy: Never
description: The Fingerpost controller.
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list . $name) | nindent 2 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: fingerpost-controller
  # In a full cluster, an old replica must exit before a new one fits. A single replica waits for its replacement,
  # unless it holds the host's ports.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      {{- $stopsFirst := or (gt (int .Values.controller.replicas) 1) .Values.controller.hostNetwork }}
      maxSurge: {{ ternary 0 1 $stopsFirst }}
      maxUnavailable: {{ ternary 1 0 $stopsFirst }}
  template:
    metadata:
      labels:
        {{- merge (dict) $name .Values.controller.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      {{- with .Values.controller.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: fingerpost-controller
      priorityClassName: {{ .Values.controller.priorityClassName | default "fingerpost-controller" | quote }}
      {{- if .Values.controller.hostNetwork }}
      hostNetwork: true
      {{- end }}
      # A Service named fingerpost would set variables such as FINGERPOST_PORT, which
      # the controller would read as flags.
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      nodeSelector:
        {{- merge (dict "kubernetes.io/os" "linux") .Values.controller.nodeSelector | toYaml | nindent 8 }}
      {{- with .Values.controller.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.controller.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey .Values.controller.affinity "podAntiAffinity") }}
        # A spread constraint for zones would disable the constraint below on nodes without a zone label.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: fingerpost-controller
        {{- end }}
      # Unlike anti-affinity, this ignores the terminating replicas of a rollout.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: fingerpost-controller
      securityContext:
        runAsNonRoot: true
        {{- if not .Values.agent.openshiftSCC }}
        # OpenShift assigns user IDs per namespace instead.
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: controller
          image: {{ include "fingerpost.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - controller
            - --address=:{{ .Values.controller.port }}
            - --http-address=:9645
            - --certificate-lifetime={{ .Values.controller.certificateLifetime }}
            - --rotation-delay={{ .Values.controller.rotationDelay }}
            - --rotation-timeout={{ .Values.controller.rotationTimeout }}
            - --log-format={{ .Values.logs.format }}
            - --log-level={{ .Values.logs.level }}
            {{- with .Values.injection.image }}
            - --sidecar-image={{ . }}
            {{- end }}
            {{- range $kind, $quantities := include "fingerpost.resources" .Values.injection.resources | fromYaml }}
            {{- range $resource, $quantity := $quantities }}
            - --sidecar-{{ $resource }}-{{ trimSuffix "s" $kind }}={{ toJson $quantity | trimAll `"` }}
            {{- end }}
            {{- end }}
          env:
            {{- if .Values.controller.removalGuards }}
            - name: FINGERPOST_REMOVAL_GUARDS
              value: "true"
            {{- end }}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.namespace
            # The memory limit in bytes.
            - name: MEMORY_LIMIT
              valueFrom:
                resourceFieldRef:
                  resource: limits.memory
                  divisor: "1"
          ports:
            - name: https
              containerPort: {{ .Values.controller.port }}
              protocol: TCP
            - name: http
              containerPort: 9645
              protocol: TCP
          # Requests keep arriving for a few seconds after the pod is deleted. A dropped webhook request would leave a
          # pod without a sidecar.
          lifecycle:
            preStop:
              sleep:
                seconds: 10
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 5
          livenessProbe:
            httpGet:
              path: /live
              port: http
            periodSeconds: 20
            timeoutSeconds: 5
          resources:
            {{- include "fingerpost.resources" .Values.controller.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: fingerpost-controller
---
# Agents, the admission webhook and the read-only API use the same address.
apiVersion: v1
kind: Service
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
spec:
  selector:
    app.kubernetes.io/name: fingerpost-controller
  ports:
    - name: https
      port: 443
      protocol: TCP
      # By name, so that replicas with different ports all receive requests during a rollout.
      targetPort: https
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost-controller
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
rules:
  # Authenticate the tokens that pods send.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  # Look up the node and workload of a pod that requests a certificate, and the addresses of an agent's node.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
  # Publish the CA certificate in every namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [fingerpost-ca]
    verbs: [get, list, watch, update]
  # RBAC cannot restrict create by name. The admission policy below does.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  {{- if .Values.controller.removalGuards }}
  # Maintain the removal guards while policies exist, or pods need the controller.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    resourceNames: [fingerpost-keep-ca, fingerpost-keep-controller, fingerpost-keep-policies]
    verbs: [create, patch, delete]
  - apiGroups: [policy.fingerpost.dev]
    resources: [authorizationpolicies]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fingerpost-controller
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fingerpost-controller
subjects:
  - kind: ServiceAccount
    name: fingerpost-controller
    namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
rules:
  # The CA and its key, and the copy that keeps signing during a rotation.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [fingerpost-ca, fingerpost-ca-signing]
    verbs: [get, list, watch, update]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # List the agents that must confirm a new CA.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fingerpost-controller
subjects:
  - kind: ServiceAccount
    name: fingerpost-controller
    namespace: {{ .Release.Namespace }}
---
# Agents read the CA certificate from the API server until the kubelet has mounted it.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fingerpost-ca
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [fingerpost-ca]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fingerpost-ca
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fingerpost-ca
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: {{ .Release.Namespace }}
---
# The controller needs to create the CA ConfigMap in every namespace. This policy restricts the names that it can
# create.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: fingerpost-controller
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [configmaps, secrets]
        scope: "*"
    namespaceSelector: {}
    objectSelector: {}
    matchPolicy: Equivalent
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:fingerpost-controller"
  validations:
    - expression: object.metadata.name == "fingerpost-ca" || request.resource.resource == "secrets" && object.metadata.name == "fingerpost-ca-signing"
      message: the controller may only create ConfigMaps named fingerpost-ca, and Secrets named fingerpost-ca or fingerpost-ca-signing
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fingerpost-controller
  {{- include "fingerpost.metadata" (list .) | nindent 2 }}
spec:
  policyName: fingerpost-controller
  validationActions: [Deny]
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: fingerpost-controller
  namespace: {{ .Release.Namespace }}
  {{- include "fingerpost.metadata" (list . .Values.podMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: fingerpost-controller
  podMetricsEndpoints:
    - path: /metrics
      port: http
{{- end }}
{{- end }}
