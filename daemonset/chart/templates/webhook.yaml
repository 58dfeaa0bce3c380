{{- /* Generated from daemonset/injection by go generate. */}}
{{- define "fingerpost.webhook" -}}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  annotations:
    admissions.enforcer/disabled: "true"
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject
webhooks:
- admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: fingerpost-controller
      namespace: '{{ .Release.Namespace }}'
      path: /inject
      port: 443
  failurePolicy: '{{ .Values.injection.failurePolicy }}'
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  - expression: '!((has(object.spec.volumes) && object.spec.volumes.exists(v, v.name
      == ''fingerpost-sockets'')) && (object.metadata.labels[''fingerpost.dev/inject'']
      == ''envoy'') == ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, c.name == ''fingerpost-envoy'')) ||
      object.spec.?initContainers.orValue([]).exists(c, c.name == ''fingerpost-envoy''
      && dyn(c).?resources.requests.cpu.orValue('''') == ''100m'' && (isQuantity(''100m'')
      && isQuantity(dyn(c).?resources.limits.cpu.orValue('''')) && quantity(''100m'').asApproximateFloat()
      > quantity(dyn(c).?resources.limits.cpu.orValue('''')).asApproximateFloat()
      + 0.0005))'
    name: not-injected
  matchPolicy: Equivalent
  name: pods.inject.fingerpost.dev
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - '{{ .Release.Namespace }}'
  objectSelector:
    matchExpressions:
    - key: fingerpost.dev/inject
      operator: Exists
    - key: fingerpost.dev/inject
      operator: NotIn
      values:
      - "false"
  reinvocationPolicy: IfNeeded
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - pods
    scope: '*'
  sideEffects: None
  timeoutSeconds: 5
- admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: fingerpost-controller
      namespace: '{{ .Release.Namespace }}'
      path: /inject
      port: 443
  failurePolicy: '{{ .Values.injection.failurePolicy }}'
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  - expression: '!object.metadata.?labels[?''fingerpost.dev/inject''].hasValue() &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      || object.spec.?initContainers.orValue([]).exists(c, c.name == ''fingerpost-envoy''
      && dyn(c).?resources.requests.cpu.orValue('''') == ''100m'' && (isQuantity(''100m'')
      && isQuantity(dyn(c).?resources.limits.cpu.orValue('''')) && quantity(''100m'').asApproximateFloat()
      > quantity(dyn(c).?resources.limits.cpu.orValue('''')).asApproximateFloat()
      + 0.0005))'
    name: not-injected
  matchPolicy: Equivalent
  name: namespaces.inject.fingerpost.dev
  namespaceSelector:
    matchExpressions:
    - key: fingerpost.dev/inject
      operator: In
      values:
      - envoy
      - grpc
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - '{{ .Release.Namespace }}'
  objectSelector:
    matchExpressions:
    - key: fingerpost.dev/inject
      operator: NotIn
      values:
      - "false"
      - grpc
    - key: app.kubernetes.io/name
      operator: NotIn
      values:
      - fingerpost
      - fingerpost-controller
  reinvocationPolicy: IfNeeded
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - pods
    scope: '*'
  sideEffects: None
  timeoutSeconds: 5
- admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: fingerpost-controller
      namespace: '{{ .Release.Namespace }}'
      path: /inject
      port: 443
  failurePolicy: '{{ .Values.injection.failurePolicy }}'
  matchConditions:
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  - expression: (request.resource.resource != 'rollouts' || dyn(object).?spec.template.hasValue()
      && !dyn(object).?spec.workloadRef.hasValue())
    name: has-template
  matchPolicy: Equivalent
  name: workloads.inject.fingerpost.dev
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - '{{ .Release.Namespace }}'
  objectSelector:
    matchExpressions:
    - key: fingerpost.dev/inject
      operator: Exists
  reinvocationPolicy: Never
  rules:
  - apiGroups:
    - apps
    apiVersions:
    - v1
    operations:
    - CREATE
    - UPDATE
    resources:
    - deployments
    - statefulsets
    - daemonsets
    - replicasets
    scope: '*'
  - apiGroups:
    - batch
    apiVersions:
    - v1
    operations:
    - CREATE
    - UPDATE
    resources:
    - cronjobs
    scope: '*'
  - apiGroups:
    - batch
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - jobs
    scope: '*'
  - apiGroups:
    - argoproj.io
    apiVersions:
    - v1alpha1
    operations:
    - CREATE
    - UPDATE
    resources:
    - rollouts
    scope: '*'
  sideEffects: None
  timeoutSeconds: 5
- admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: fingerpost-controller
      namespace: '{{ .Release.Namespace }}'
      path: /inject
      port: 443
  failurePolicy: '{{ .Values.injection.failurePolicy }}'
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  - expression: '!((object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')))'
    name: not-with-tls
  matchPolicy: Equivalent
  name: tls-pods.inject.fingerpost.dev
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - '{{ .Release.Namespace }}'
  objectSelector:
    matchExpressions:
    - key: fingerpost.dev/tls
      operator: Exists
    - key: fingerpost.dev/tls
      operator: NotIn
      values:
      - disabled
  reinvocationPolicy: Never
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - pods
    scope: '*'
  sideEffects: None
  timeoutSeconds: 5
- admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: fingerpost-controller
      namespace: '{{ .Release.Namespace }}'
      path: /inject
      port: 443
  failurePolicy: '{{ .Values.injection.failurePolicy }}'
  matchConditions:
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  - expression: (request.resource.resource != 'rollouts' || dyn(object).?spec.template.hasValue()
      && !dyn(object).?spec.workloadRef.hasValue())
    name: has-template
  matchPolicy: Equivalent
  name: tls-workloads.inject.fingerpost.dev
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - '{{ .Release.Namespace }}'
  objectSelector:
    matchExpressions:
    - key: fingerpost.dev/tls
      operator: Exists
  reinvocationPolicy: Never
  rules:
  - apiGroups:
    - apps
    apiVersions:
    - v1
    operations:
    - CREATE
    - UPDATE
    resources:
    - deployments
    - statefulsets
    - daemonsets
    - replicasets
    scope: '*'
  - apiGroups:
    - batch
    apiVersions:
    - v1
    operations:
    - CREATE
    - UPDATE
    resources:
    - cronjobs
    scope: '*'
  - apiGroups:
    - batch
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - jobs
    scope: '*'
  - apiGroups:
    - argoproj.io
    apiVersions:
    - v1alpha1
    operations:
    - CREATE
    - UPDATE
    resources:
    - rollouts
    scope: '*'
  sideEffects: None
  timeoutSeconds: 5
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-strict-workloads
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: object.?metadata.labels[?'fingerpost.dev/tls'].orValue('') == 'strict'
      || object.?metadata.labels[?'fingerpost.dev/inject'].orValue('') == 'envoy'
    name: labeled
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  - expression: (request.resource.resource != 'rollouts' || dyn(object).?spec.template.hasValue()
      && !dyn(object).?spec.workloadRef.hasValue())
    name: has-template
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector:
      matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: NotIn
        values:
        - kube-system
        - '{{ .Release.Namespace }}'
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
  validations:
  - expression: '!((object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == ''strict'' && dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      != ''strict'' && (dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == '''' || dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == object.?metadata.annotations[?''fingerpost.dev/tls-template''].orValue('''')))
      && (oldObject == null || !(oldObject.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == ''strict'' && dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      != ''strict'' && (dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == '''' || dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == oldObject.?metadata.annotations[?''fingerpost.dev/tls-template''].orValue(''''))))
      || (object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') == ''envoy''
      && dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != ''envoy'' && (dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == '''' || dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == object.?metadata.annotations[?''fingerpost.dev/inject-template''].orValue('''')))
      && (oldObject == null || !(oldObject.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == ''envoy'' && dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != ''envoy'' && (dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == '''' || dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == oldObject.?metadata.annotations[?''fingerpost.dev/inject-template''].orValue(''''))))
      && [string(dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/tls''].orValue('''')),
      string((object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''') != ''''
      ? object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''') : namespaceObject.?metadata.labels[?''fingerpost.dev/tls''].orValue(''''))),
      ''disabled''].filter(v, v != '''')[0] == ''strict'')'
    message: 'the workload is in strict mode, but the webhook did not copy its labels
      to the pod template, so its pods would accept plaintext: try again when the
      controller is ready, or label the pod template'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-strict-workloads
spec:
  policyName: fingerpost-strict-workloads
  validationActions:
  - Deny

{{- if not (or (include "fingerpost.keepsWebhook" .) (include "fingerpost.keepsPolicy" .)) }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-workloads
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/inject
        operator: Exists
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - namespaces
      scope: '*'
  validations:
  - expression: '!(variables.isNew && !(object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in ['''', ''false'', ''envoy'', ''grpc'']))'
    message: 'invalid label fingerpost.dev/inject: must be one of envoy, grpc, false'
  - expression: '!(variables.notCopied && variables.isOwned)'
    message: 'label fingerpost.dev/inject has no effect because a controller owns
      this workload: label the owner instead'
    messageExpression: '''label fingerpost.dev/inject has no effect on this workload:
      label the '' + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].kind
      + '' '' + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].name
      + '' that owns it, or its pod template'''
  - expression: '!(variables.notCopied && variables.isImmutable)'
    message: 'label fingerpost.dev/inject has no effect because a Job''s pod template
      is immutable: recreate the Job with the label'
  - expression: '!(variables.notCopied && !(request.resource.resource != ''rollouts''
      || dyn(object).?spec.template.hasValue() && !dyn(object).?spec.workloadRef.hasValue()))'
    message: 'label fingerpost.dev/inject has no effect because this Rollout has no
      pod template: label the workload in its workloadRef instead'
  - expression: '!(variables.notCopied && !variables.isOwned && !variables.isImmutable
      && (request.resource.resource != ''rollouts'' || dyn(object).?spec.template.hasValue()
      && !dyn(object).?spec.workloadRef.hasValue()))'
    message: 'label fingerpost.dev/inject has no effect yet: neither MutatingAdmissionPolicy
      fingerpost-inject-workloads (requires Kubernetes 1.36) nor the controller''s
      webhook is active; fingerpost inject works on all clusters'
  - expression: '!(request.resource.resource == ''namespaces'' && !((isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''1'').startsWith(''-''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''1'').matches(''[ikMGTP]'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-request has no effect:
      must be a quantity of CPU, such as 100m or 2'
  - expression: '!(request.resource.resource == ''namespaces'' && !((isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''1'').startsWith(''-''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''1'').matches(''[ikMGTP]'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-limit has no effect: must
      be a quantity of CPU, such as 100m or 2'
  - expression: '!(request.resource.resource == ''namespaces'' && !((isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''1'').startsWith(''-''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''1'').matches(''^.{1,8}[mun]$'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-memory-request has no effect:
      must be a quantity of memory, such as 128Mi or 1Gi'
  - expression: '!(request.resource.resource == ''namespaces'' && !((isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''1'').startsWith(''-''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''1'').matches(''^.{1,8}[mun]$'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-memory-limit has no effect:
      must be a quantity of memory, such as 128Mi or 1Gi'
  - expression: '!(request.resource.resource == ''namespaces'' && !string(object.metadata.?annotations[?''fingerpost.dev/sidecar-concurrency''].orValue(''2'')).matches(''^([1-9]|[1-5][0-9]|6[0-4])$''))'
    message: 'invalid annotation fingerpost.dev/sidecar-concurrency has no effect:
      must be an integer between 1 and 64'
  - expression: '!(request.resource.resource == ''namespaces'' && variables.isNew
      && (object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') in [''envoy'',
      ''grpc'']) && (object.metadata.?labels[?''istio-injection''].orValue('''') in
      [''enabled''] || object.metadata.?labels[?''istio.io/rev''].hasValue()))'
    message: 'label fingerpost.dev/inject has no effect: Istio injects the pods of
      this namespace, and a pod can have only one sidecar proxy: label the pod sidecar.istio.io/inject:
      "false", or remove the fingerpost.dev/inject label'
  - expression: '!(request.resource.resource == ''namespaces'' && variables.isNew
      && (object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') in [''envoy''])
      && (object.metadata.?labels[?''istio.io/dataplane-mode''].orValue('''') in [''ambient'']))'
    message: 'label fingerpost.dev/inject has no effect: the namespace is in Istio
      ambient mode, which uses the sidecar''s ports: label the pod istio.io/dataplane-mode:
      none, or remove the fingerpost.dev/inject label'
  - expression: '!(request.resource.resource == ''namespaces'' && variables.isNew
      && (object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') in [''envoy'',
      ''grpc'']) && (object.metadata.?annotations[?''linkerd.io/inject''].orValue('''')
      in [''enabled'', ''ingress'']))'
    message: 'label fingerpost.dev/inject has no effect: Linkerd injects the pods
      of this namespace, and a pod can have only one sidecar proxy: annotate the pod
      linkerd.io/inject: disabled, or remove the fingerpost.dev/inject label'
  - expression: '!(request.resource.resource == ''namespaces'' && variables.isNew
      && (object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') in [''envoy'',
      ''grpc'']) && (object.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true''] || object.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true'']))'
    message: 'label fingerpost.dev/inject has no effect: Kuma injects the pods of
      this namespace, and a pod can have only one sidecar proxy: label the pod kuma.io/sidecar-injection:
      disabled, or remove the fingerpost.dev/inject label'
  variables:
  - expression: (request.operation == 'CREATE' || object.?metadata.labels[?'fingerpost.dev/inject'].orValue('')
      != oldObject.?metadata.labels[?'fingerpost.dev/inject'].orValue(''))
    name: isNew
  - expression: variables.isNew && !(request.resource.resource == 'namespaces') &&
      (object.?metadata.labels[?'fingerpost.dev/inject'].orValue('') in ['envoy',
      'grpc']) && dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?'fingerpost.dev/inject'].orValue('')
      == ''
    name: notCopied
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      > 0
    name: isOwned
  - expression: request.resource.resource == 'jobs' && request.operation == 'UPDATE'
    name: isImmutable
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-workloads
spec:
  policyName: fingerpost-inject-workloads
  validationActions:
  - Warn
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-namespaces
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchLabels:
        fingerpost.dev/tls: strict
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - UPDATE
      resources:
      - namespaces
      scope: '*'
  validations:
  - expression: (object.?metadata.labels[?'fingerpost.dev/tls'].orValue('') in ['',
      'disabled', 'permissive', 'strict'])
    message: 'invalid label fingerpost.dev/tls would disable strict mode: must be
      one of permissive, strict, disabled'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-namespaces
spec:
  policyName: fingerpost-inject-tls-namespaces
  validationActions:
  - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-workloads
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchExpressions:
      - key: fingerpost.dev/tls
        operator: Exists
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - namespaces
      scope: '*'
  validations:
  - expression: '!(variables.isNew && !(object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      in ['''', ''disabled'', ''permissive'', ''strict'']))'
    message: 'invalid label fingerpost.dev/tls: must be one of permissive, strict,
      disabled'
  - expression: '!(variables.notCopied && variables.isOwned)'
    message: 'label fingerpost.dev/tls has no effect because a controller owns this
      workload: label the owner instead'
    messageExpression: '''label fingerpost.dev/tls has no effect on this workload:
      label the '' + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].kind
      + '' '' + object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false))[0].name
      + '' that owns it, or its pod template'''
  - expression: '!(variables.notCopied && variables.isImmutable)'
    message: 'label fingerpost.dev/tls has no effect because a Job''s pod template
      is immutable: recreate the Job with the label'
  - expression: '!(variables.notCopied && !(request.resource.resource != ''rollouts''
      || dyn(object).?spec.template.hasValue() && !dyn(object).?spec.workloadRef.hasValue()))'
    message: 'label fingerpost.dev/tls has no effect because this Rollout has no pod
      template: label the workload in its workloadRef instead'
  - expression: '!(variables.notCopied && !variables.isOwned && !variables.isImmutable
      && (request.resource.resource != ''rollouts'' || dyn(object).?spec.template.hasValue()
      && !dyn(object).?spec.workloadRef.hasValue()))'
    message: 'label fingerpost.dev/tls has no effect yet: neither MutatingAdmissionPolicy
      fingerpost-inject-tls-workloads (requires Kubernetes 1.36) nor the controller''s
      webhook is active; fingerpost inject works on all clusters'
  variables:
  - expression: (request.operation == 'CREATE' || object.?metadata.labels[?'fingerpost.dev/tls'].orValue('')
      != oldObject.?metadata.labels[?'fingerpost.dev/tls'].orValue(''))
    name: isNew
  - expression: variables.isNew && !(request.resource.resource == 'namespaces') &&
      (object.?metadata.labels[?'fingerpost.dev/tls'].orValue('') in ['permissive',
      'strict']) && dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?'fingerpost.dev/tls'].orValue('')
      == ''
    name: notCopied
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      > 0
    name: isOwned
  - expression: request.resource.resource == 'jobs' && request.operation == 'UPDATE'
    name: isImmutable
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-tls-workloads
spec:
  policyName: fingerpost-inject-tls-workloads
  validationActions:
  - Warn
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-quotas
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: '((object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && (request.operation == ''CREATE'' || object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != oldObject.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')) ||
      (dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && (request.operation == ''CREATE'' || dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')))
      && (request.resource.resource == ''namespaces'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == ''envoy'''
    name: new-sidecar
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  - expression: '!(request.resource.resource == ''pods'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?spec.volumes.orValue([]).exists(v,
      v.name == ''fingerpost-sockets'')'
    name: not-injected
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - UPDATE
      resources:
      - namespaces
      scope: '*'
  paramKind:
    apiVersion: v1
    kind: ResourceQuota
  validations:
  - expression: '!(''limits.cpu'' in params.spec.?hard.orValue({}) && !has(params.spec.scopeSelector)
      && variables.limits.?cpu.orValue('''') == '''' && !(size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0))'
    message: 'a ResourceQuota rejects sidecars without a cpu limit, unless a LimitRange
      sets a default: set the annotation fingerpost.dev/sidecar-cpu-limit on the pod
      template'
    messageExpression: '''ResourceQuota '' + params.metadata.name + '' rejects sidecars
      without a cpu limit, unless a LimitRange sets a default: set the annotation
      fingerpost.dev/sidecar-cpu-limit on '' + ((size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? '''' :
      ''the namespace or '') + ''the pod template'''
  - expression: '!(''limits.memory'' in params.spec.?hard.orValue({}) && !has(params.spec.scopeSelector)
      && variables.limits.?memory.orValue('''') == '''' && !(size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0))'
    message: 'a ResourceQuota rejects sidecars without a memory limit, unless a LimitRange
      sets a default: set the annotation fingerpost.dev/sidecar-memory-limit on the
      pod template'
    messageExpression: '''ResourceQuota '' + params.metadata.name + '' rejects sidecars
      without a memory limit, unless a LimitRange sets a default: set the annotation
      fingerpost.dev/sidecar-memory-limit on '' + ((size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? '''' :
      ''the namespace or '') + ''the pod template'''
  variables:
  - expression: |-
      {
        'fingerpost.dev/sidecar-cpu-limit': dyn('SIDECAR-CPU-LIMIT'),
        'fingerpost.dev/sidecar-cpu-request': dyn('SIDECAR-CPU-REQUEST'),
        'fingerpost.dev/sidecar-memory-limit': dyn('SIDECAR-MEMORY-LIMIT'),
        'fingerpost.dev/sidecar-memory-request': dyn('SIDECAR-MEMORY-REQUEST')
      }
    name: resources
  - expression: dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))
    name: template
  - expression: 'request.resource.resource == ''namespaces'' ? dyn(object) : dyn(namespaceObject)'
    name: ns
  - expression: |-
      (size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? [dyn(variables.template.?metadata.annotations.orValue({}))] :
      [dyn(variables.template.?metadata.annotations.orValue({})), dyn(variables.ns.?metadata.annotations.orValue({})), dyn(variables.resources)]
    name: levels
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-request'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').startsWith('-')) &&
      !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').matches('[ikMGTP]'))).map(l,
      string(l['fingerpost.dev/sidecar-cpu-request'])) + [''])[0]
    name: cpuRequest
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]'))).map(l,
      string(l['fingerpost.dev/sidecar-cpu-limit'])) + [''])[0]
    name: cpuLimit
  - expression: |-
      !(isQuantity(variables.cpuRequest) && isQuantity(variables.cpuLimit) && quantity(variables.cpuRequest).asApproximateFloat() > quantity(variables.cpuLimit).asApproximateFloat() + 0.0005) ? [variables.cpuRequest, variables.cpuLimit] :
      variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-request'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').matches('[ikMGTP]')) || ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]'))).map(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]')))[0] ? [variables.cpuLimit, variables.cpuLimit] : [variables.cpuRequest, variables.cpuRequest]
    name: cpu
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-request'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').startsWith('-'))
      && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').matches('^.{1,8}[mun]$'))).map(l,
      string(l['fingerpost.dev/sidecar-memory-request'])) + [''])[0]
    name: memoryRequest
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) &&
      !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$'))).map(l,
      string(l['fingerpost.dev/sidecar-memory-limit'])) + [''])[0]
    name: memoryLimit
  - expression: |-
      !(isQuantity(variables.memoryRequest) && isQuantity(variables.memoryLimit) && quantity(variables.memoryRequest).asApproximateFloat() > quantity(variables.memoryLimit).asApproximateFloat() + 0.0005) ? [variables.memoryRequest, variables.memoryLimit] :
      variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-request'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').matches('^.{1,8}[mun]$')) || ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$'))).map(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$')))[0] ? [variables.memoryLimit, variables.memoryLimit] : [variables.memoryRequest, variables.memoryRequest]
    name: memory
  - expression: '{?''cpu'': optional.ofNonZeroValue(variables.cpu[0]), ?''memory'':
      optional.ofNonZeroValue(variables.memory[0])}'
    name: requests
  - expression: '{?''cpu'': optional.ofNonZeroValue(variables.cpu[1]), ?''memory'':
      optional.ofNonZeroValue(variables.memory[1])}'
    name: limits
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-quotas
spec:
  paramRef:
    parameterNotFoundAction: Allow
    selector: {}
  policyName: fingerpost-inject-quotas
  validationActions:
  - Warn
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-limitranges
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: '((object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && (request.operation == ''CREATE'' || object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != oldObject.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')) ||
      (dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && (request.operation == ''CREATE'' || dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')))
      && (request.resource.resource == ''namespaces'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == ''envoy'''
    name: new-sidecar
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  - expression: '!(request.resource.resource == ''pods'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?spec.volumes.orValue([]).exists(v,
      v.name == ''fingerpost-sockets'')'
    name: not-injected
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - UPDATE
      resources:
      - namespaces
      scope: '*'
  paramKind:
    apiVersion: v1
    kind: LimitRange
  validations:
  - expression: '!(variables.requests.?cpu.orValue('''') == '''' && variables.limits.?cpu.orValue('''')
      == '''' && params.spec.limits.exists(i, i.type == ''Container'' && i[?''defaultRequest''].?cpu.orValue('''')
      != ''''))'
    message: 'a LimitRange gives the sidecar a default cpu request, which can exceed
      the pod-level resources: set the annotation fingerpost.dev/sidecar-cpu-request
      on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' gives the sidecar
      a default cpu request, which can exceed the pod-level resources: set the annotation
      fingerpost.dev/sidecar-cpu-request on '' + ((size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? '''' :
      ''the namespace or '') + ''the pod template'''
  - expression: '!(params.spec.limits.exists(i, i.type == ''Container'' && (isQuantity(i[?''min''].?cpu.orValue(''''))
      && isQuantity(variables.requests.?cpu.orValue('''')) && quantity(i[?''min''].?cpu.orValue('''')).asApproximateFloat()
      > quantity(variables.requests.?cpu.orValue('''')).asApproximateFloat() + 0.0005)))'
    message: 'a LimitRange rejects the sidecar, whose cpu request is below the minimum:
      set the annotation fingerpost.dev/sidecar-cpu-request on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose cpu request is below the minimum: set the annotation fingerpost.dev/sidecar-cpu-request
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(params.spec.limits.exists(i, i.type == ''Container'' && (isQuantity(variables.limits.?cpu.orValue(''''))
      && isQuantity(i[?''max''].?cpu.orValue('''')) && quantity(variables.limits.?cpu.orValue('''')).asApproximateFloat()
      > quantity(i[?''max''].?cpu.orValue('''')).asApproximateFloat() + 0.0005)))'
    message: 'a LimitRange rejects the sidecar, whose cpu limit is above the maximum:
      set the annotation fingerpost.dev/sidecar-cpu-limit on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose cpu limit is above the maximum: set the annotation fingerpost.dev/sidecar-cpu-limit
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(variables.requests.?cpu.orValue('''') != ''100m'' && params.spec.limits.exists(i,
      i.type == ''Container'' && (isQuantity(variables.requests.?cpu.orValue(''''))
      && isQuantity(variables.limits.?cpu.orValue(i[?''default''].?cpu.orValue('''')))
      && quantity(variables.requests.?cpu.orValue('''')).asApproximateFloat() > quantity(variables.limits.?cpu.orValue(i[?''default''].?cpu.orValue(''''))).asApproximateFloat()
      + 0.0005)))'
    message: 'a LimitRange rejects the sidecar, whose cpu request is above the default
      limit: set the annotation fingerpost.dev/sidecar-cpu-limit on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose cpu request is above the default limit: set the annotation fingerpost.dev/sidecar-cpu-limit
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(params.spec.limits.exists(i, i.type == ''Container'' && i[?''maxLimitRequestRatio''].?cpu.orValue('''')
      != '''' && variables.requests.?cpu.orValue('''') != '''' && variables.limits.?cpu.orValue(i[?''default''].?cpu.orValue(''''))
      != '''' && quantity(variables.limits.?cpu.orValue(i[?''default''].?cpu.orValue(''''))).asApproximateFloat()
      > quantity(i[?''maxLimitRequestRatio''].?cpu.orValue('''')).asApproximateFloat()
      * quantity(variables.requests.?cpu.orValue('''')).asApproximateFloat() + 0.0005))'
    message: 'a LimitRange rejects the sidecar, whose cpu limit is too high for its
      request: set the annotation fingerpost.dev/sidecar-cpu-limit on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose cpu limit is too high for its request: set the annotation fingerpost.dev/sidecar-cpu-limit
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(variables.requests.?memory.orValue('''') == '''' && variables.limits.?memory.orValue('''')
      == '''' && params.spec.limits.exists(i, i.type == ''Container'' && i[?''defaultRequest''].?memory.orValue('''')
      != ''''))'
    message: 'a LimitRange gives the sidecar a default memory request, which can exceed
      the pod-level resources: set the annotation fingerpost.dev/sidecar-memory-request
      on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' gives the sidecar
      a default memory request, which can exceed the pod-level resources: set the
      annotation fingerpost.dev/sidecar-memory-request on '' + ((size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? '''' :
      ''the namespace or '') + ''the pod template'''
  - expression: '!(params.spec.limits.exists(i, i.type == ''Container'' && (isQuantity(i[?''min''].?memory.orValue(''''))
      && isQuantity(variables.requests.?memory.orValue('''')) && quantity(i[?''min''].?memory.orValue('''')).asApproximateFloat()
      > quantity(variables.requests.?memory.orValue('''')).asApproximateFloat() +
      0.0005)))'
    message: 'a LimitRange rejects the sidecar, whose memory request is below the
      minimum: set the annotation fingerpost.dev/sidecar-memory-request on the pod
      template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose memory request is below the minimum: set the annotation fingerpost.dev/sidecar-memory-request
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(params.spec.limits.exists(i, i.type == ''Container'' && (isQuantity(variables.limits.?memory.orValue(''''))
      && isQuantity(i[?''max''].?memory.orValue('''')) && quantity(variables.limits.?memory.orValue('''')).asApproximateFloat()
      > quantity(i[?''max''].?memory.orValue('''')).asApproximateFloat() + 0.0005)))'
    message: 'a LimitRange rejects the sidecar, whose memory limit is above the maximum:
      set the annotation fingerpost.dev/sidecar-memory-limit on the pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose memory limit is above the maximum: set the annotation fingerpost.dev/sidecar-memory-limit
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(variables.requests.?memory.orValue('''') != ''100m'' && params.spec.limits.exists(i,
      i.type == ''Container'' && (isQuantity(variables.requests.?memory.orValue(''''))
      && isQuantity(variables.limits.?memory.orValue(i[?''default''].?memory.orValue('''')))
      && quantity(variables.requests.?memory.orValue('''')).asApproximateFloat() >
      quantity(variables.limits.?memory.orValue(i[?''default''].?memory.orValue(''''))).asApproximateFloat()
      + 0.0005)))'
    message: 'a LimitRange rejects the sidecar, whose memory request is above the
      default limit: set the annotation fingerpost.dev/sidecar-memory-limit on the
      pod template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose memory request is above the default limit: set the annotation fingerpost.dev/sidecar-memory-limit
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  - expression: '!(params.spec.limits.exists(i, i.type == ''Container'' && i[?''maxLimitRequestRatio''].?memory.orValue('''')
      != '''' && variables.requests.?memory.orValue('''') != '''' && variables.limits.?memory.orValue(i[?''default''].?memory.orValue(''''))
      != '''' && quantity(variables.limits.?memory.orValue(i[?''default''].?memory.orValue(''''))).asApproximateFloat()
      > quantity(i[?''maxLimitRequestRatio''].?memory.orValue('''')).asApproximateFloat()
      * quantity(variables.requests.?memory.orValue('''')).asApproximateFloat() +
      0.0005))'
    message: 'a LimitRange rejects the sidecar, whose memory limit is too high for
      its request: set the annotation fingerpost.dev/sidecar-memory-limit on the pod
      template'
    messageExpression: '''LimitRange '' + params.metadata.name + '' rejects the sidecar,
      whose memory limit is too high for its request: set the annotation fingerpost.dev/sidecar-memory-limit
      on '' + ((size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({}))
      > 0) ? '''' : ''the namespace or '') + ''the pod template'''
  variables:
  - expression: |-
      {
        'fingerpost.dev/sidecar-cpu-limit': dyn('SIDECAR-CPU-LIMIT'),
        'fingerpost.dev/sidecar-cpu-request': dyn('SIDECAR-CPU-REQUEST'),
        'fingerpost.dev/sidecar-memory-limit': dyn('SIDECAR-MEMORY-LIMIT'),
        'fingerpost.dev/sidecar-memory-request': dyn('SIDECAR-MEMORY-REQUEST')
      }
    name: resources
  - expression: dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))
    name: template
  - expression: 'request.resource.resource == ''namespaces'' ? dyn(object) : dyn(namespaceObject)'
    name: ns
  - expression: |-
      (size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? [dyn(variables.template.?metadata.annotations.orValue({}))] :
      [dyn(variables.template.?metadata.annotations.orValue({})), dyn(variables.ns.?metadata.annotations.orValue({})), dyn(variables.resources)]
    name: levels
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-request'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').startsWith('-')) &&
      !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').matches('[ikMGTP]'))).map(l,
      string(l['fingerpost.dev/sidecar-cpu-request'])) + [''])[0]
    name: cpuRequest
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]'))).map(l,
      string(l['fingerpost.dev/sidecar-cpu-limit'])) + [''])[0]
    name: cpuLimit
  - expression: |-
      !(isQuantity(variables.cpuRequest) && isQuantity(variables.cpuLimit) && quantity(variables.cpuRequest).asApproximateFloat() > quantity(variables.cpuLimit).asApproximateFloat() + 0.0005) ? [variables.cpuRequest, variables.cpuLimit] :
      variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-request'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').matches('[ikMGTP]')) || ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]'))).map(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]')))[0] ? [variables.cpuLimit, variables.cpuLimit] : [variables.cpuRequest, variables.cpuRequest]
    name: cpu
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-request'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').startsWith('-'))
      && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').matches('^.{1,8}[mun]$'))).map(l,
      string(l['fingerpost.dev/sidecar-memory-request'])) + [''])[0]
    name: memoryRequest
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) &&
      !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$'))).map(l,
      string(l['fingerpost.dev/sidecar-memory-limit'])) + [''])[0]
    name: memoryLimit
  - expression: |-
      !(isQuantity(variables.memoryRequest) && isQuantity(variables.memoryLimit) && quantity(variables.memoryRequest).asApproximateFloat() > quantity(variables.memoryLimit).asApproximateFloat() + 0.0005) ? [variables.memoryRequest, variables.memoryLimit] :
      variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-request'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').matches('^.{1,8}[mun]$')) || ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$'))).map(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$')))[0] ? [variables.memoryLimit, variables.memoryLimit] : [variables.memoryRequest, variables.memoryRequest]
    name: memory
  - expression: '{?''cpu'': optional.ofNonZeroValue(variables.cpu[0]), ?''memory'':
      optional.ofNonZeroValue(variables.memory[0])}'
    name: requests
  - expression: '{?''cpu'': optional.ofNonZeroValue(variables.cpu[1]), ?''memory'':
      optional.ofNonZeroValue(variables.memory[1])}'
    name: limits
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-limitranges
spec:
  paramRef:
    parameterNotFoundAction: Allow
    selector: {}
  policyName: fingerpost-inject-limitranges
  validationActions:
  - Warn
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-settings
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: size(object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)))
      == 0
    name: not-owned
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - namespaces
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - services
      scope: '*'
    - apiGroups:
      - gateway.networking.k8s.io
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - httproutes
      - grpcroutes
      scope: '*'
  validations:
  - expression: '!(size(variables.labels) > 0)'
    message: 'unknown or misplaced label has no effect on this object: run fingerpost
      check for the fix'
    messageExpression: '''unknown or misplaced label '' + variables.labels.join('',
      '') + '' has no effect on this object: run fingerpost check for the fix'''
  - expression: '!(size(variables.labelsInTemplate) > 0)'
    message: 'unknown or misplaced label has no effect on the pod template: run fingerpost
      check for the fix'
    messageExpression: '''unknown or misplaced label '' + variables.labelsInTemplate.join('',
      '') + '' has no effect on the pod template: run fingerpost check for the fix'''
  - expression: '!(size(variables.annotations) > 0)'
    message: 'unknown or misplaced annotation has no effect on this object: run fingerpost
      check for the fix'
    messageExpression: '''unknown or misplaced annotation '' + variables.annotations.join('',
      '') + '' has no effect on this object: run fingerpost check for the fix'''
  - expression: '!(size(variables.annotationsInTemplate) > 0)'
    message: 'unknown or misplaced annotation has no effect on the pod template: run
      fingerpost check for the fix'
    messageExpression: '''unknown or misplaced annotation '' + variables.annotationsInTemplate.join('',
      '') + '' has no effect on the pod template: run fingerpost check for the fix'''
  - expression: '!(size(variables.template.?spec.containers.orValue([])) > 0 && (variables.template.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == ''envoy'' && ((object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && (request.operation == ''CREATE'' || object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != oldObject.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')) ||
      (dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      in [''envoy'', ''grpc'']) && (request.operation == ''CREATE'' || dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      != dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels[?''fingerpost.dev/inject''].orValue('''')))
      || variables.template.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == '''' && request.operation == ''CREATE'' && namespaceObject.?metadata.labels[?''fingerpost.dev/inject''].orValue('''')
      == ''envoy'') && !(request.resource.resource == ''pods'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?spec.volumes.orValue([]).exists(v,
      v.name == ''fingerpost-sockets'') && !(size(variables.template.?spec.resources.requests.orValue({}))
      + size(variables.template.?spec.resources.limits.orValue({})) > 0) && (variables.template.spec.?initContainers.orValue([])
      + variables.template.spec.containers).all(c, quantity(c.?resources.limits.orValue({}).?cpu.orValue(''0'')).asApproximateFloat()
      > 0.0 && quantity(c.?resources.requests.orValue({}).?cpu.orValue(c.?resources.limits.orValue({}).?cpu.orValue(''0''))).compareTo(quantity(c.?resources.limits.orValue({}).?cpu.orValue(''0'')))
      == 0 && quantity(c.?resources.limits.orValue({}).?memory.orValue(''0'')).asApproximateFloat()
      > 0.0 && quantity(c.?resources.requests.orValue({}).?memory.orValue(c.?resources.limits.orValue({}).?memory.orValue(''0''))).compareTo(quantity(c.?resources.limits.orValue({}).?memory.orValue(''0'')))
      == 0) && !(quantity(variables.limits.?cpu.orValue(''0'')).asApproximateFloat()
      > 0.0 && quantity(variables.requests.?cpu.orValue(variables.limits.?cpu.orValue(''0''))).compareTo(quantity(variables.limits.?cpu.orValue(''0'')))
      == 0 && quantity(variables.limits.?memory.orValue(''0'')).asApproximateFloat()
      > 0.0 && quantity(variables.requests.?memory.orValue(variables.limits.?memory.orValue(''0''))).compareTo(quantity(variables.limits.?memory.orValue(''0'')))
      == 0))'
    message: 'the sidecar changes the pods'' QoS class from Guaranteed to Burstable:
      to keep it, set the annotations fingerpost.dev/sidecar-cpu-limit and fingerpost.dev/sidecar-memory-limit
      to the sidecar''s requests'
  variables:
  - expression: '[''fingerpost.dev/peer'', ''fingerpost.dev/bootstrap-version'', ''fingerpost.dev/bpf'',
      ''fingerpost.dev/inject-template'', ''fingerpost.dev/inject-rollback'', ''fingerpost.dev/tls-template'',
      ''fingerpost.dev/tls-rollback'']'
    name: managed
  - expression: 'object.?metadata.labels.orValue({}).filter(k, k.matches(''^fingerpost([.][a-z]+)?/'')
      && !(k in variables.managed) && !(k in dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels.orValue({}))
      && !(k in (request.resource.resource == ''namespaces'' ? [''fingerpost.dev/inject'',
      ''fingerpost.dev/tls''] : request.resource.resource == ''services'' ? dyn(object).spec.?selector.orValue({}).map(name,
      name) : [''fingerpost.dev/inject'', ''fingerpost.dev/tls''])) && (request.operation
      == ''CREATE'' || !(k in oldObject.?metadata.labels.orValue({}))))'
    name: labels
  - expression: dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels.orValue({}).filter(k,
      k.matches('^fingerpost([.][a-z]+)?/') && !(k in variables.managed) && !(k in
      ['fingerpost.dev/inject', 'fingerpost.dev/tls']) && (request.operation == 'CREATE'
      || !(k in dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.labels.orValue({}))))
    name: labelsInTemplate
  - expression: 'object.?metadata.annotations.orValue({}).filter(k, k.matches(''^fingerpost([.][a-z]+)?/'')
      && !(k in variables.managed) && !(k in dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.annotations.orValue({}))
      && !(k in (request.resource.resource == ''namespaces'' ? [''fingerpost.dev/collect'',
      ''fingerpost.dev/agent-connection'', ''fingerpost.dev/sidecar-concurrency'',
      ''fingerpost.dev/sidecar-cpu-request'', ''fingerpost.dev/sidecar-memory-request'',
      ''fingerpost.dev/sidecar-cpu-limit'', ''fingerpost.dev/sidecar-memory-limit'']
      : request.resource.resource == ''services'' ? (dyn(object).spec.?selector.orValue({}).size()
      > 0 && !has(dyn(object).spec.externalName) ? [''fingerpost.dev/wait-for-ready'',
      ''fingerpost.dev/balance-headless''] : [''fingerpost.dev/balance-headless'',
      ''fingerpost.dev/services'', ''fingerpost.dev/export-to'', ''fingerpost.dev/locality'',
      ''fingerpost.dev/retry-on'', ''fingerpost.dev/num-retries'', ''fingerpost.dev/retry-budget'',
      ''fingerpost.dev/max-requests'', ''fingerpost.dev/connect-timeout'', ''fingerpost.dev/http-idle-timeout'',
      ''fingerpost.dev/streams-per-connection'', ''fingerpost.dev/keepalive-interval'',
      ''fingerpost.dev/outlier-detection'', ''fingerpost.dev/wait-for-ready'', ''fingerpost.dev/load-balancer'',
      ''fingerpost.dev/slow-start'', ''fingerpost.dev/hedge-delay'', ''fingerpost.dev/idempotent-methods'',
      ''fingerpost.dev/load-shedding'']) : [])) && (request.operation == ''CREATE''
      || !(k in oldObject.?metadata.annotations.orValue({}))))'
    name: annotations
  - expression: dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({})).?metadata.annotations.orValue({}).filter(k,
      k.matches('^fingerpost([.][a-z]+)?/') && !(k in variables.managed) && !(k in
      ['fingerpost.dev/collect', 'fingerpost.dev/grpc-port', 'fingerpost.dev/upstreams',
      'fingerpost.dev/plaintext-ports', 'fingerpost.dev/exclude-ports', 'fingerpost.dev/identity-ports',
      'fingerpost.dev/rate-limits', 'fingerpost.dev/services', 'fingerpost.dev/export-to',
      'fingerpost.dev/locality', 'fingerpost.dev/retry-on', 'fingerpost.dev/num-retries',
      'fingerpost.dev/retry-budget', 'fingerpost.dev/max-requests', 'fingerpost.dev/connect-timeout',
      'fingerpost.dev/http-idle-timeout', 'fingerpost.dev/streams-per-connection',
      'fingerpost.dev/keepalive-interval', 'fingerpost.dev/outlier-detection', 'fingerpost.dev/wait-for-ready',
      'fingerpost.dev/load-balancer', 'fingerpost.dev/slow-start', 'fingerpost.dev/hedge-delay',
      'fingerpost.dev/idempotent-methods', 'fingerpost.dev/load-shedding', 'fingerpost.dev/agent-connection',
      'fingerpost.dev/sidecar-image', 'fingerpost.dev/sidecar-concurrency', 'fingerpost.dev/sidecar-cpu-request',
      'fingerpost.dev/sidecar-memory-request', 'fingerpost.dev/sidecar-cpu-limit',
      'fingerpost.dev/sidecar-memory-limit']) && (request.operation == 'CREATE' ||
      !(k in dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({})).?metadata.annotations.orValue({}))))
    name: annotationsInTemplate
  - expression: |-
      {
        'fingerpost.dev/sidecar-cpu-limit': dyn('SIDECAR-CPU-LIMIT'),
        'fingerpost.dev/sidecar-cpu-request': dyn('SIDECAR-CPU-REQUEST'),
        'fingerpost.dev/sidecar-memory-limit': dyn('SIDECAR-MEMORY-LIMIT'),
        'fingerpost.dev/sidecar-memory-request': dyn('SIDECAR-MEMORY-REQUEST')
      }
    name: resources
  - expression: dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))
    name: template
  - expression: |-
      (size(variables.template.?spec.resources.requests.orValue({})) + size(variables.template.?spec.resources.limits.orValue({})) > 0) ? [dyn(variables.template.?metadata.annotations.orValue({}))] :
      [dyn(variables.template.?metadata.annotations.orValue({})), dyn(dyn(namespaceObject).?metadata.annotations.orValue({})), dyn(variables.resources)]
    name: levels
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-request'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').startsWith('-')) &&
      !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').matches('[ikMGTP]'))).map(l,
      string(l['fingerpost.dev/sidecar-cpu-request'])) + [''])[0]
    name: cpuRequest
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]'))).map(l,
      string(l['fingerpost.dev/sidecar-cpu-limit'])) + [''])[0]
    name: cpuLimit
  - expression: |-
      !(isQuantity(variables.cpuRequest) && isQuantity(variables.cpuLimit) && quantity(variables.cpuRequest).asApproximateFloat() > quantity(variables.cpuLimit).asApproximateFloat() + 0.0005) ? [variables.cpuRequest, variables.cpuLimit] :
      variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-request'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-request'].orValue('').matches('[ikMGTP]')) || ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]'))).map(l, ((isQuantity(l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-cpu-limit'].orValue('').matches('[ikMGTP]')))[0] ? [variables.cpuLimit, variables.cpuLimit] : [variables.cpuRequest, variables.cpuRequest]
    name: cpu
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-request'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').startsWith('-'))
      && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').matches('^.{1,8}[mun]$'))).map(l,
      string(l['fingerpost.dev/sidecar-memory-request'])) + [''])[0]
    name: memoryRequest
  - expression: (variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue(''))
      && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) &&
      !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$'))).map(l,
      string(l['fingerpost.dev/sidecar-memory-limit'])) + [''])[0]
    name: memoryLimit
  - expression: |-
      !(isQuantity(variables.memoryRequest) && isQuantity(variables.memoryLimit) && quantity(variables.memoryRequest).asApproximateFloat() > quantity(variables.memoryLimit).asApproximateFloat() + 0.0005) ? [variables.memoryRequest, variables.memoryLimit] :
      variables.levels.filter(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-request'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-request'].orValue('').matches('^.{1,8}[mun]$')) || ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$'))).map(l, ((isQuantity(l[?'fingerpost.dev/sidecar-memory-limit'].orValue('')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').startsWith('-')) && !l[?'fingerpost.dev/sidecar-memory-limit'].orValue('').matches('^.{1,8}[mun]$')))[0] ? [variables.memoryLimit, variables.memoryLimit] : [variables.memoryRequest, variables.memoryRequest]
    name: memory
  - expression: '{?''cpu'': optional.ofNonZeroValue(variables.cpu[0]), ?''memory'':
      optional.ofNonZeroValue(variables.memory[0])}'
    name: requests
  - expression: '{?''cpu'': optional.ofNonZeroValue(variables.cpu[1]), ?''memory'':
      optional.ofNonZeroValue(variables.memory[1])}'
    name: limits
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-settings
spec:
  policyName: fingerpost-inject-settings
  validationActions:
  - Warn
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-rate-limits
spec:
  failurePolicy: Ignore
  matchConditions:
  - expression: '(request.resource.resource == ''pods'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?metadata.annotations[?''fingerpost.dev/rate-limits''].orValue('''')
      != '''''
    name: has-rate-limits
  - expression: 'request.operation == ''CREATE'' ? size(object.metadata.?ownerReferences.orValue([]).filter(o,
      o.?controller.orValue(false))) == 0 : (request.resource.resource == ''pods''
      ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?metadata.annotations[?''fingerpost.dev/rate-limits''].orValue('''')
      != (request.resource.resource == ''pods'' ? dyn(oldObject) : dyn(dyn(oldObject).?spec.template.or(dyn(oldObject).?spec.jobTemplate.spec.template).orValue({}))).?metadata.annotations[?''fingerpost.dev/rate-limits''].orValue('''')'
    name: new-or-changed
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - apps
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - deployments
      - statefulsets
      - daemonsets
      - replicasets
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - cronjobs
      scope: '*'
    - apiGroups:
      - batch
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - jobs
      scope: '*'
    - apiGroups:
      - argoproj.io
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - rollouts
      scope: '*'
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      - UPDATE
      resources:
      - pods
      scope: '*'
  validations:
  - expression: '!variables.isTooLong'
    message: 'invalid annotation fingerpost.dev/rate-limits: longer than 8192 bytes:
      use wildcards'
  - expression: '!variables.hasTooMany'
    message: 'invalid annotation fingerpost.dev/rate-limits: more than 64 entries:
      use wildcards'
  - expression: size(variables.invalid) == 0
    message: 'invalid annotation fingerpost.dev/rate-limits: an entry must be [CALLER
      [METHOD]] RATE, such as web 100/s or ops/* shop.Cart/Get 600/m, with a rate
      from 1 to 1000000 and no comment'
    messageExpression: '''invalid annotation fingerpost.dev/rate-limits: entry "''
      + (size(variables.invalid[0]) > 300 ? variables.invalid[0].substring(0, 300)
      : variables.invalid[0]) + ''" must be [CALLER [METHOD]] RATE, such as web 100/s
      or ops/* shop.Cart/Get 600/m, with a rate from 1 to 1000000 and no comment'''
  - expression: size(variables.repeated) == 0
    message: 'invalid annotation fingerpost.dev/rate-limits: an entry has the same
      caller and method as an earlier entry: remove one of them'
    messageExpression: '''invalid annotation fingerpost.dev/rate-limits: entry "''
      + (size(variables.repeated[0]) > 300 ? variables.repeated[0].substring(0, 300)
      : variables.repeated[0]) + ''" has the same caller and method as an earlier
      entry: remove one of them'''
  variables:
  - expression: 'string((request.resource.resource == ''pods'' ? dyn(object) : dyn(dyn(object).?spec.template.or(dyn(object).?spec.jobTemplate.spec.template).orValue({}))).?metadata.annotations[?''fingerpost.dev/rate-limits''].orValue(''''))'
    name: text
  - expression: size(bytes(variables.text)) > 8192
    name: isTooLong
  - expression: 'variables.isTooLong ? [] : variables.text.findAll(''(?m)(#.*|(^|[
      \\t])//.*|[0-9](,[0-9]+)+|[^,\\n])+'').map(e, e.findAll(''[^\\s\\v\\x{85}\\p{Z}]+'')).filter(w,
      size(w) > 0)'
    name: words
  - expression: size(variables.words) > 64
    name: hasTooMany
  - expression: 'variables.hasTooMany ? [] : variables.words.map(w, w.join('' ''))'
    name: entries
  - expression: variables.entries.filter(e, !e.matches('^(([a-z0-9][-a-z0-9]*/)?(\\*|[a-z0-9][-a-z0-9.]*)
      ((\\*|/?[A-Za-z_]\\w*(\\.[A-Za-z_]\\w*)*/(\\*|[A-Za-z_]\\w*)) )?)?(0*([1-9][0-9]{0,5}|1000000)/(s|sec|second|m|min|minute)|unlimited)$')
      || e.matches('^([0-9.]+|[0-9]+/(s|sec|second|m|min|minute)|unlimited) |^\\S+
      /?[^/ ]\\S{255,} '))
    name: invalid
  - expression: 'variables.hasTooMany ? [] : variables.words.map(w, (size(w) == 1
      ? ''*'' : w[0] == ''*'' || w[0].contains(''/'') ? w[0] : request.namespace +
      ''/'' + w[0]) + '' '' + (size(w) < 3 ? ''*'' : w[1].startsWith(''/'') ? w[1].substring(1)
      : w[1]))'
    name: targets
  - expression: variables.targets.filter(t, variables.targets.indexOf(t) != variables.targets.lastIndexOf(t)).map(t,
      variables.entries[variables.targets.lastIndexOf(t)])
    name: repeated
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-inject-rate-limits
spec:
  policyName: fingerpost-inject-rate-limits
  validationActions:
  - Deny

{{- end }}
---
# The controller writes its CA bundle into the webhook configuration.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fingerpost-webhook
  labels:
    {{- include "fingerpost.labels" . | nindent 4 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [fingerpost-inject]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fingerpost-webhook
  labels:
    {{- include "fingerpost.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fingerpost-webhook
subjects:
  - kind: ServiceAccount
    name: fingerpost-controller
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if or (eq (include "fingerpost.injection" .) "webhook") (include "fingerpost.keepsWebhook" .) }}
{{- $objects := include "fingerpost.withSidecarSettings" (list . (include "fingerpost.webhook" .)) }}
{{ include "fingerpost.withCommonMetadata" (list . $objects) }}
{{- end }}
