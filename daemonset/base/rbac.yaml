# Generated from daemonset/chart by go generate.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: fingerpost
  namespace: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
rules:
  # Read-only, with no access to Secrets or nodes. Zones come from EndpointSlices and pod labels.
  - apiGroups: [""]
    resources: [pods, services, namespaces]
    verbs: [get, list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes, referencegrants]
    verbs: [get, list, watch]
  # To notice when the Gateway API is installed.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [httproutes.gateway.networking.k8s.io, grpcroutes.gateway.networking.k8s.io]
    verbs: [watch]
---
# Only the elected agent writes Events and route status, but any agent can be elected.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost-reports
  labels:
    app.kubernetes.io/part-of: fingerpost
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes/status, grpcroutes/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fingerpost
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: fingerpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fingerpost-reports
  labels:
    app.kubernetes.io/part-of: fingerpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fingerpost-reports
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: fingerpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fingerpost-reports
  namespace: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [fingerpost-reports]
    verbs: [get, update]
  # RBAC cannot restrict create by name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Each agent publishes its key fingerprint on its own pod. The fingerpost-agent-pods policy restricts this permission to
# that annotation.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fingerpost-peer
  namespace: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fingerpost-reports
  namespace: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fingerpost-reports
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: fingerpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fingerpost-peer
  namespace: fingerpost
  labels:
    app.kubernetes.io/part-of: fingerpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fingerpost-peer
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: fingerpost
