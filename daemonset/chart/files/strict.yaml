# Generated from daemonset/injection by go generate.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-strict
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: '!object.metadata.?annotations[?''kubernetes.io/config.mirror''].hasValue()'
    name: not-mirror
  - expression: '!((has(object.spec.initContainers) ? object.spec.initContainers :
      []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p, p.containerPort
      == 15008 && p.?name.orValue('''') == ''fingerpost-tls''))'
    name: lacks-tls
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      operations:
      - CREATE
      resources:
      - pods
      scope: '*'
  validations:
  - expression: '!(variables.mode == ''envoy'' && (!(variables.mode in [''envoy'',
      ''grpc''])))'
    message: 'invalid label fingerpost.dev/inject: must be one of envoy, grpc, false'
  - expression: '!(variables.mode == ''envoy'' && (object.spec.?os.name.orValue('''')
      == ''windows'' || object.spec.?nodeSelector[?''kubernetes.io/os''].orValue('''')
      == ''windows''))'
    message: the pod targets Windows nodes, which have no agent
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      has(object.spec.hostNetwork) && object.spec.hostNetwork))'
    message: 'the pod uses hostNetwork, so its sidecar would bind ports 15001 and
      15002 on the node: set the fingerpost.dev/inject label to "false", or to grpc,
      which needs no ports'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      dyn(object.spec).?podNetwork.orValue('''') == ''Isolated''))'
    message: 'the pod''s network is isolated, which forbids the sidecar''s probes:
      set the fingerpost.dev/inject label to "false"'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      (has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      != ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c,
      c.name == ''fingerpost-envoy'') || variables.mode == ''grpc'' && ((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''fingerpost-envoy'')))'
    message: 'the pod is partially injected, or injected in a mode that does not match
      its label: remove container fingerpost-envoy and volume fingerpost-sockets'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c,
      c.name != ''fingerpost-envoy'').exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort in [15001, 15002, 15004] && (!has(p.protocol) || p.protocol
      == ''TCP'')))))'
    message: container uses port 15001, 15002 or 15004, which are reserved for the
      sidecar
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.ports) && c.ports.exists(p, p.containerPort in [15001, 15002, 15004] &&
      (!has(p.protocol) || p.protocol == ''TCP'')))[0].name + '' uses port 15001,
      15002 or 15004, which are reserved for the sidecar'''
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      object.spec.?securityContext.runAsUser.orValue(-1) == 15001))'
    message: the pod runs as user 15001, which is reserved for the sidecar
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).filter(c,
      c.name != ''fingerpost-envoy'').exists(c, c.?securityContext.runAsUser.orValue(-1)
      == 15001)))'
    message: container runs as user 15001, which is reserved for the sidecar
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      c.?securityContext.runAsUser.orValue(-1) == 15001)[0].name + '' runs as user
      15001, which is reserved for the sidecar'''
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''grpc'' && !(has(object.spec.volumes)
      && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets'')) && ((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name
      != ''fingerpost-envoy'').exists(c, has(c.env) && c.env.exists(e, e.name in [''GRPC_XDS_BOOTSTRAP_CONFIG'',
      ''GRPC_XDS_BOOTSTRAP'']))))'
    message: container already sets GRPC_XDS_BOOTSTRAP_CONFIG or GRPC_XDS_BOOTSTRAP
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.env) && c.env.exists(e, e.name in [''GRPC_XDS_BOOTSTRAP_CONFIG'', ''GRPC_XDS_BOOTSTRAP'']))[0].name
      + '' already sets GRPC_XDS_BOOTSTRAP_CONFIG or GRPC_XDS_BOOTSTRAP'''
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''grpc'' && !(has(object.spec.volumes)
      && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets'')) && ((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).filter(c, c.name
      != ''fingerpost-envoy'').exists(c, has(c.volumeMounts) && c.volumeMounts.exists(m,
      m.mountPath == ''/run/fingerpost''))))'
    message: container already has a mount at /run/fingerpost
    messageExpression: '''container '' + ((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).filter(c, c.name != ''fingerpost-envoy'').filter(c,
      has(c.volumeMounts) && c.volumeMounts.exists(m, m.mountPath == ''/run/fingerpost''))[0].name
      + '' already has a mount at /run/fingerpost'''
  - expression: '!(variables.mode == ''envoy'' && (!(variables.connection in [''socket'',
      ''tls''])))'
    message: 'invalid annotation fingerpost.dev/agent-connection on the pod or its
      namespace: must be socket or tls'
  - expression: '!(variables.mode == ''envoy'' && (!object.metadata.?annotations[?''fingerpost.dev/sidecar-image''].orValue(''x'').matches(''^[^\\s]+$'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-image: must be an image reference'
  - expression: '!(variables.mode == ''envoy'' && (object.spec.?runtimeClassName.orValue('''').matches(''(^|[-.])(gvisor|runsc|kata|firecracker)($|[-.])'')
      && object.metadata.?annotations[?''fingerpost.dev/agent-connection''].orValue('''')
      != ''socket'' && variables.connection == ''socket'' && !(variables.mode == ''envoy''
      && (object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''') != '''' ?
      object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''') : namespaceObject.?metadata.labels[?''fingerpost.dev/tls''].orValue(''''))
      == ''strict'')))'
    message: 'the pod uses a sandboxed runtime, which cannot reach the agent''s socket:
      set the fingerpost.dev/inject label to "false", or the annotation fingerpost.dev/agent-connection
      to tls'
  - expression: '!(variables.mode == ''envoy'' && (!(isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''1'').startsWith(''-''))))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-request: must be a quantity
      of CPU, such as 100m or 2'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue('''').matches(''[ikMGTP]'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-request: must be a quantity
      of CPU, such as 100m or 2'
  - expression: '!(variables.mode == ''envoy'' && (!(isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''1'').startsWith(''-''))))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-limit: must be a quantity
      of CPU, such as 100m or 2'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue('''').matches(''[ikMGTP]'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-limit: must be a quantity
      of CPU, such as 100m or 2'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && (isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(''''))
      && isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''''))
      && quantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue('''')).asApproximateFloat()
      > quantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue('''')).asApproximateFloat()
      + 0.0005)))'
    message: 'invalid annotation fingerpost.dev/sidecar-cpu-request: must not exceed
      fingerpost.dev/sidecar-cpu-limit'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && object.spec.?resources.requests.cpu.or(object.spec.?resources.limits.cpu).hasValue()
      && isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue('''')))
      && ([([0.0] + (object.spec.?initContainers.orValue([]).filter(s, s.?restartPolicy.orValue('''')
      == ''Always'') + object.spec.containers).map(s, quantity(s.?resources.requests.cpu.or(s.?resources.limits.cpu).orValue(''0'')).asApproximateFloat())).sum()]
      + object.spec.?initContainers.orValue([]).map(c, quantity(c.?resources.requests.cpu.or(c.?resources.limits.cpu).orValue(''0'')).asApproximateFloat()
      + ([0.0] + object.spec.?initContainers.orValue([]).filter(s, s.?restartPolicy.orValue('''')
      == ''Always'').filter(s, object.spec.?initContainers.orValue([]).map(n, string(n.name)).indexOf(string(s.name))
      < object.spec.?initContainers.orValue([]).map(n, string(n.name)).indexOf(string(c.name))).map(s,
      quantity(s.?resources.requests.cpu.or(s.?resources.limits.cpu).orValue(''0'')).asApproximateFloat())).sum())).max()
      + quantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-request''].orValue(object.metadata.?annotations[?''fingerpost.dev/sidecar-cpu-limit''].orValue(''''))).asApproximateFloat()
      > quantity(object.spec.?resources.requests.cpu.or(object.spec.?resources.limits.cpu).value()).asApproximateFloat()
      + 0.0005))'
    message: 'the pod-level resources leave no room for the sidecar''s cpu: increase
      spec.resources, or remove the annotations fingerpost.dev/sidecar-cpu-request
      and fingerpost.dev/sidecar-cpu-limit'
  - expression: '!(variables.mode == ''envoy'' && (!(isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''1'').startsWith(''-''))))'
    message: 'invalid annotation fingerpost.dev/sidecar-memory-request: must be a
      quantity of memory, such as 128Mi or 1Gi'
  - expression: '!(variables.mode == ''envoy'' && (!(isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''1''))
      && !object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''1'').startsWith(''-''))))'
    message: 'invalid annotation fingerpost.dev/sidecar-memory-limit: must be a quantity
      of memory, such as 128Mi or 1Gi'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue('''').matches(''^.{1,8}[mun]$'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-memory-limit: must be a quantity
      of memory, such as 128Mi or 1Gi'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && (isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(''''))
      && isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''''))
      && quantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue('''')).asApproximateFloat()
      > quantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue('''')).asApproximateFloat()
      + 0.0005)))'
    message: 'invalid annotation fingerpost.dev/sidecar-memory-request: must not exceed
      fingerpost.dev/sidecar-memory-limit'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      !(has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == ''fingerpost-sockets''))
      && object.spec.?resources.requests.memory.or(object.spec.?resources.limits.memory).hasValue()
      && isQuantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue('''')))
      && ([([0.0] + (object.spec.?initContainers.orValue([]).filter(s, s.?restartPolicy.orValue('''')
      == ''Always'') + object.spec.containers).map(s, quantity(s.?resources.requests.memory.or(s.?resources.limits.memory).orValue(''0'')).asApproximateFloat())).sum()]
      + object.spec.?initContainers.orValue([]).map(c, quantity(c.?resources.requests.memory.or(c.?resources.limits.memory).orValue(''0'')).asApproximateFloat()
      + ([0.0] + object.spec.?initContainers.orValue([]).filter(s, s.?restartPolicy.orValue('''')
      == ''Always'').filter(s, object.spec.?initContainers.orValue([]).map(n, string(n.name)).indexOf(string(s.name))
      < object.spec.?initContainers.orValue([]).map(n, string(n.name)).indexOf(string(c.name))).map(s,
      quantity(s.?resources.requests.memory.or(s.?resources.limits.memory).orValue(''0'')).asApproximateFloat())).sum())).max()
      + quantity(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-request''].orValue(object.metadata.?annotations[?''fingerpost.dev/sidecar-memory-limit''].orValue(''''))).asApproximateFloat()
      > quantity(object.spec.?resources.requests.memory.or(object.spec.?resources.limits.memory).value()).asApproximateFloat()
      + 0.0005))'
    message: 'the pod-level resources leave no room for the sidecar''s memory: increase
      spec.resources, or remove the annotations fingerpost.dev/sidecar-memory-request
      and fingerpost.dev/sidecar-memory-limit'
  - expression: '!(variables.mode == ''envoy'' && (!string(object.metadata.?annotations[?''fingerpost.dev/sidecar-concurrency''].orValue(''2'')).matches(''^([1-9]|[1-5][0-9]|6[0-4])$'')))'
    message: 'invalid annotation fingerpost.dev/sidecar-concurrency: must be an integer
      between 1 and 64'
  - expression: '!(variables.mode == ''envoy'' && (((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''istio-proxy'') || object.metadata.?annotations[?''sidecar.istio.io/status''].hasValue()
      || object.metadata.?labels[?''sidecar.istio.io/inject''].orValue('''') in [''true'']
      || object.metadata.?annotations[?''sidecar.istio.io/inject''].orValue('''')
      in [''true'']))'
    message: 'Istio also injects this pod, and a pod can have only one sidecar proxy:
      remove the fingerpost.dev/inject label, or label the pod sidecar.istio.io/inject:
      "false"'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      (object.metadata.?labels[?''istio.io/dataplane-mode''].orValue('''') in [''ambient''])))'
    message: 'the pod is in Istio ambient mode, which uses the sidecar''s ports: remove
      the fingerpost.dev/inject label, or label the pod istio.io/dataplane-mode: none'
  - expression: '!(variables.mode == ''envoy'' && (((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''linkerd-proxy'') || object.metadata.?annotations[?''linkerd.io/proxy-version''].hasValue()
      || object.metadata.?annotations[?''linkerd.io/inject''].orValue('''') in [''enabled'',
      ''ingress'']))'
    message: 'Linkerd also injects this pod, and a pod can have only one sidecar proxy:
      remove the fingerpost.dev/inject label, or annotate the pod linkerd.io/inject:
      disabled'
  - expression: '!(variables.mode == ''envoy'' && (((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''kuma-sidecar'') || object.metadata.?annotations[?''kuma.io/sidecar-injected''].orValue('''')
      in [''true''] || object.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true''] || object.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true'']))'
    message: 'Kuma also injects this pod, and a pod can have only one sidecar proxy:
      remove the fingerpost.dev/inject label, or label the pod kuma.io/sidecar-injection:
      disabled'
  - expression: '!(variables.mode == ''envoy'' && (((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''consul-dataplane'') || object.metadata.?annotations[?''consul.hashicorp.com/connect-inject-status''].orValue('''')
      in [''injected''] || object.metadata.?annotations[?''consul.hashicorp.com/connect-inject''].orValue('''')
      in [''true'']))'
    message: 'Consul also injects this pod, and a pod can have only one sidecar proxy:
      remove the fingerpost.dev/inject label, or annotate the pod consul.hashicorp.com/connect-inject:
      "false"'
  - expression: '!(variables.mode == ''envoy'' && ((namespaceObject.metadata.?labels[?''istio-injection''].orValue('''')
      in [''enabled''] || namespaceObject.metadata.?labels[?''istio.io/rev''].hasValue())
      && !(object.metadata.?labels[?''sidecar.istio.io/inject''].orValue('''') in
      [''false''] || object.metadata.?annotations[?''sidecar.istio.io/inject''].orValue('''')
      in [''false''])))'
    message: 'Istio injects the pods of this namespace, and a pod can have only one
      sidecar proxy: label the pod sidecar.istio.io/inject: "false", or remove the
      fingerpost.dev/inject label'
  - expression: '!(variables.mode == ''envoy'' && (variables.mode == ''envoy'' &&
      (namespaceObject.metadata.?labels[?''istio.io/dataplane-mode''].orValue('''')
      in [''ambient'']) && !(object.metadata.?labels[?''istio.io/dataplane-mode''].orValue('''')
      in [''none''] || object.metadata.?annotations[?''ambient.istio.io/redirection''].orValue('''')
      in [''disabled''])))'
    message: 'the namespace is in Istio ambient mode, which uses the sidecar''s ports:
      label the pod istio.io/dataplane-mode: none, or remove the fingerpost.dev/inject
      label'
  - expression: '!(variables.mode == ''envoy'' && ((namespaceObject.metadata.?annotations[?''linkerd.io/inject''].orValue('''')
      in [''enabled'', ''ingress'']) && !(object.metadata.?annotations[?''linkerd.io/inject''].orValue('''')
      in [''disabled''])))'
    message: 'Linkerd injects the pods of this namespace, and a pod can have only
      one sidecar proxy: annotate the pod linkerd.io/inject: disabled, or remove the
      fingerpost.dev/inject label'
  - expression: '!(variables.mode == ''envoy'' && ((namespaceObject.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true''] || namespaceObject.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''enabled'', ''true'']) && !(object.metadata.?labels[?''kuma.io/sidecar-injection''].orValue('''')
      in [''disabled'', ''false''] || object.metadata.?annotations[?''kuma.io/sidecar-injection''].orValue('''')
      in [''disabled'', ''false''])))'
    message: 'Kuma injects the pods of this namespace, and a pod can have only one
      sidecar proxy: label the pod kuma.io/sidecar-injection: disabled, or remove
      the fingerpost.dev/inject label'
  - expression: '!(variables.mode == ''envoy'' && (!((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''fingerpost-envoy'')))'
    message: 'the pod is in strict mode, but no sidecar was injected, so it would
      accept plaintext: check that injection is enabled and the controller is ready
      (kubectl fingerpost check)'
  - expression: '!(variables.mode == ''envoy'' && (((has(object.spec.initContainers)
      ? object.spec.initContainers : []) + object.spec.containers).exists(c, c.name
      == ''fingerpost-envoy'')))'
    message: 'the pod is in strict mode, which requires mTLS, but the sidecar in the
      manifest was injected without it: label the original manifest and inject it
      again'
  - expression: '!(!(object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      in ['''', ''disabled'', ''permissive'', ''strict'']))'
    message: 'invalid label fingerpost.dev/tls on the pod or its namespace: must be
      one of permissive, strict, disabled'
  - expression: '!((object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && !((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')) &&
      object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') == ''grpc'')'
    message: 'the fingerpost.dev/tls label enables mTLS, but grpc mode does not support
      it: set the fingerpost.dev/inject label to envoy, or remove the fingerpost.dev/tls
      label'
  - expression: '!((object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && !((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')) &&
      ((has(object.spec.initContainers) ? object.spec.initContainers : []) + object.spec.containers).exists(c,
      c.name == ''fingerpost-envoy''))'
    message: 'the fingerpost.dev/tls label enables mTLS, but the sidecar in the manifest
      was injected without it: label the original manifest and inject it again, or
      remove the fingerpost.dev/tls label'
  - expression: '!((object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      in [''permissive'', ''strict'']) && !((has(object.spec.initContainers) ? object.spec.initContainers
      : []) + object.spec.containers).exists(c, has(c.ports) && c.ports.exists(p,
      p.containerPort == 15008 && p.?name.orValue('''') == ''fingerpost-tls'')) &&
      object.?metadata.labels[?''fingerpost.dev/inject''].orValue('''') in ['''',
      ''false''])'
    message: 'the fingerpost.dev/tls label enables mTLS, but the pod gets no sidecar:
      set the fingerpost.dev/inject label to envoy, or remove the fingerpost.dev/tls
      label'
  - expression: '!(object.?metadata.labels[?''fingerpost.dev/tls''].orValue('''')
      == ''strict'')'
    message: 'the pod is in strict mode, but gets no sidecar: set the fingerpost.dev/inject
      label to envoy'
  variables:
  - expression: object.metadata.?labels[?'fingerpost.dev/inject'].orValue(namespaceObject.metadata.?labels[?'fingerpost.dev/inject'].orValue(''))
    name: mode
  - expression: |-
      object.metadata.?annotations[?'fingerpost.dev/agent-connection'].orValue(
        namespaceObject.metadata.?annotations[?'fingerpost.dev/agent-connection'].orValue(
          namespaceObject.metadata.?labels[?'pod-security.kubernetes.io/enforce'].orValue('') in ['baseline', 'restricted'] ? 'tls' : 'socket'))
    name: connection
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-strict
spec:
  matchResources:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchLabels:
        fingerpost.dev/tls: strict
  policyName: fingerpost-strict
  validationActions:
  - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/name: fingerpost
    app.kubernetes.io/part-of: fingerpost
  name: fingerpost-strict-namespaces
spec:
  matchResources:
    matchPolicy: Equivalent
    namespaceSelector:
      matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: NotIn
        values:
        - kube-system
      matchLabels:
        fingerpost.dev/tls: strict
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
      - key: fingerpost.dev/tls
        operator: NotIn
        values:
        - disabled
        - permissive
  policyName: fingerpost-strict
  validationActions:
  - Deny
