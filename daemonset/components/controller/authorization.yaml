# Generated from daemonset/chart by go generate.
# Per-method authorization. See docs/guides/authorization.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: authorizationpolicies.policy.fingerpost.dev
  # Deleting the CRD deletes all policies, so Helm, Argo CD and Flux must never prune it.
  labels:
    app.kubernetes.io/part-of: fingerpost
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: policy.fingerpost.dev
  scope: Namespaced
  names:
    kind: AuthorizationPolicy
    plural: authorizationpolicies
    singular: authorizationpolicy
    shortNames: [fpauthz]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - {name: Mode, type: string, jsonPath: .spec.mode}
        - {name: Kind, type: string, jsonPath: ".spec.targetRefs[0].kind", description: Kind of the first target.}
        - {name: Target, type: string, jsonPath: ".spec.targetRefs[0].name", description: Name of the first target.}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: >-
            AuthorizationPolicy controls which callers can use which gRPC methods and ports of workloads that use mTLS.
            A workload with enforced policies accepts only calls that a rule allows, and rejects plaintext.
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [targetRefs]
              properties:
                targetRefs:
                  description: The workloads that the policy protects. They must be in the policy's namespace.
                  type: array
                  minItems: 1
                  maxItems: 1024
                  items:
                    type: object
                    required: [kind]
                    x-kubernetes-validations:
                      - rule: has(self.name) != (self.kind == 'Namespace')
                        message: name is required for a workload, and must be omitted for kind Namespace, which selects the policy's namespace
                      - rule: self.kind != 'Service'
                        message: kind Service is not supported; target the workload behind the Service, such as its Deployment
                    properties:
                      group:
                        description: API group of the target. Ignored when matching.
                        type: string
                        maxLength: 253
                      kind:
                        description: Kind of the target. Use a workload kind such as Deployment or StatefulSet, Pod for a standalone pod, or Namespace for all workloads.
                        type: string
                        maxLength: 63
                        pattern: ^[A-Z][A-Za-z0-9]*$
                      name:
                        type: string
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                action:
                  description: Action for calls that match a rule. Only ALLOW is supported.
                  type: string
                  enum: [ALLOW]
                  default: ALLOW
                mode:
                  description: Enforce denies calls that no rule allows. Shadow only counts them.
                  type: string
                  enum: [Enforce, Shadow]
                  default: Enforce
                rules:
                  description: A call is allowed if any rule matches it. A policy without rules allows nothing.
                  type: array
                  maxItems: 1024
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name, sources]
                    x-kubernetes-validations:
                      - rule: "!has(self.allCalls) || !has(self.grpc)"
                        message: allCalls cannot be combined with grpc
                    properties:
                      name:
                        description: Name that identifies the rule in messages.
                        type: string
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      sources:
                        description: Allowed callers, identified by their certificates. The rule applies if any source matches.
                        type: array
                        minItems: 1
                        maxItems: 64
                        items:
                          type: object
                          required: [type]
                          x-kubernetes-validations:
                            - rule: has(self.serviceAccount) == (self.type == 'ServiceAccount') && has(self.workload) == (self.type == 'Workload')
                              message: a source must set serviceAccount if its type is ServiceAccount, or workload if its type is Workload, but not both
                          properties:
                            type:
                              type: string
                              enum: [ServiceAccount, Workload]
                            serviceAccount:
                              type: object
                              required: [name]
                              x-kubernetes-validations:
                                - rule: self.name == '*' || !has(self.__namespace__) || self.__namespace__ != '*'
                                  message: namespace "*" requires name "*"
                              properties:
                                namespace:
                                  description: Namespace of the service account, or "*" for all namespaces. Defaults to the policy's namespace.
                                  type: string
                                  maxLength: 63
                                  pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                                name:
                                  description: Name of the service account, or "*" for all pods in the namespace.
                                  type: string
                                  maxLength: 253
                                  pattern: ^(\*|[a-z0-9]([-a-z0-9.]*[a-z0-9])?)$
                            workload:
                              type: object
                              required: [name]
                              properties:
                                namespace:
                                  description: Namespace of the workload. Defaults to the policy's namespace.
                                  type: string
                                  maxLength: 63
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                name:
                                  description: Name of a workload of any kind, such as a Deployment.
                                  type: string
                                  maxLength: 253
                                  pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      ports:
                        description: >-
                          Pod ports, not Service ports, that the sources can use. If omitted, the rule applies to requests on all
                          ports, but to tunneled TCP connections only on gRPC ports.
                        type: array
                        minItems: 1
                        maxItems: 128
                        items:
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 65535
                      allCalls:
                        description: Confirms that grpc is omitted on purpose, to allow all calls, including non-gRPC requests.
                        type: boolean
                        enum: [true]
                      grpc:
                        description: >-
                          gRPC services and methods that the sources can call. If omitted, all calls are allowed, including non-gRPC
                          requests. A rule with grpc allows no tunneled TCP connections.
                        type: array
                        minItems: 1
                        maxItems: 512
                        items:
                          type: object
                          required: [service]
                          properties:
                            service:
                              description: Fully qualified gRPC service name, such as shop.v1.Cart.
                              type: string
                              maxLength: 320
                              pattern: ^\w+(\.\w+)*$
                            methods:
                              description: Method names, or "*" for all methods of the service. Omitting the field also allows all methods.
                              type: array
                              minItems: 1
                              maxItems: 512
                              items:
                                type: string
                                maxLength: 320
                                pattern: ^(\*|\w+)$
                httpRules:
                  description: >-
                    An HTTP request is also allowed if any of these rules matches it. Callers with mTLS must send plaintext
                    HTTP to the ports of these rules.
                  type: array
                  maxItems: 64
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name, sources, ports, methods, paths]
                    properties:
                      name:
                        description: Name that identifies the rule in messages.
                        type: string
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      sources:
                        description: Allowed callers, identified by their certificates. The rule applies if any source matches.
                        type: array
                        minItems: 1
                        maxItems: 64
                        items:
                          type: object
                          required: [type]
                          x-kubernetes-validations:
                            - rule: has(self.serviceAccount) == (self.type == 'ServiceAccount') && has(self.workload) == (self.type == 'Workload')
                              message: a source must set serviceAccount if its type is ServiceAccount, or workload if its type is Workload, but not both
                          properties:
                            type:
                              type: string
                              enum: [ServiceAccount, Workload]
                            serviceAccount:
                              type: object
                              required: [name]
                              x-kubernetes-validations:
                                - rule: self.name == '*' || !has(self.__namespace__) || self.__namespace__ != '*'
                                  message: namespace "*" requires name "*"
                              properties:
                                namespace:
                                  description: Namespace of the service account, or "*" for all namespaces. Defaults to the policy's namespace.
                                  type: string
                                  maxLength: 63
                                  pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                                name:
                                  description: Name of the service account, or "*" for all pods in the namespace.
                                  type: string
                                  maxLength: 253
                                  pattern: ^(\*|[a-z0-9]([-a-z0-9.]*[a-z0-9])?)$
                            workload:
                              type: object
                              required: [name]
                              properties:
                                namespace:
                                  description: Namespace of the workload. Defaults to the policy's namespace.
                                  type: string
                                  maxLength: 63
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                name:
                                  description: Name of a workload of any kind, such as a Deployment.
                                  type: string
                                  maxLength: 253
                                  pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      ports:
                        description: Pod ports, not Service ports, on which the sources can send the requests.
                        type: array
                        minItems: 1
                        maxItems: 128
                        items:
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 65535
                      methods:
                        description: HTTP methods such as GET, or "*" for all methods.
                        type: array
                        minItems: 1
                        maxItems: 32
                        items:
                          type: string
                          maxLength: 32
                          pattern: ^(\*|[A-Z]+(-[A-Z]+)*)$
                      paths:
                        description: >-
                          Exact paths such as /metrics, or prefixes such as /api/*. The query is ignored. A request whose path
                          is not normalized never matches.
                        type: array
                        minItems: 1
                        maxItems: 128
                        items:
                          type: string
                          maxLength: 512
                          pattern: ^(/[.+]*[-\w~!$&'(),=:@][-\w.~!$&'()+,=:@]*)*(/\*|/|/[.+]*[-\w~!$&'(),=:@][-\w.~!$&'()+,=:@]*)$
---
# Users get the same RBAC permissions on AuthorizationPolicies as on NetworkPolicies.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost-policies-view
  labels:
    app.kubernetes.io/part-of: fingerpost
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [policy.fingerpost.dev]
    resources: [authorizationpolicies]
    verbs: [get, list, watch]
  # Agents drop their policies only if the CRD is really gone.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [authorizationpolicies.policy.fingerpost.dev]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost-policies-edit
  labels:
    app.kubernetes.io/part-of: fingerpost
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [policy.fingerpost.dev]
    resources: [authorizationpolicies]
    verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fingerpost-policies-view
  labels:
    app.kubernetes.io/part-of: fingerpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fingerpost-policies-view
subjects:
  - kind: ServiceAccount
    name: fingerpost
    namespace: fingerpost
