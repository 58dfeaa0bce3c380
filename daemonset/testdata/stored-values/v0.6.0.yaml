platform: ""
image:
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
createNamespace: false
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
agent:
  priorityClassName: system-node-critical
  tolerations: [{operator: Exists}]
  nodeSelector: {}
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  args: []
  env: {}
identity:
  enabled: true
observe:
  enabled: true
redirect:
  enabled: true
  balanceDetectedPorts: auto
sidecarPriority:
  enabled: true
injection:
  method: auto
  image: ""
  failurePolicy: Ignore
  resources: {}
controller:
  enabled: auto
  replicas: 2
  port: 10250
  hostNetwork: false
  apiService:
    enabled: true
  priorityClassName: ""
  tolerations: []
  nodeSelector: {}
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  certificateLifetime: 24h
  rotationDelay: 5m
  rotationTimeout: 1h
clients:
  tls:
    enabled: auto
startupTaint:
  enabled: false
hooks:
  upgradeCheck: true
  uninstallCheck: auto
  printLogs: false
  timeoutSeconds: 120
networkPolicy:
  enabled: false
podMonitor:
  enabled: false
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
  objective: 99.9
  failureStatuses: [UNKNOWN, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS, HTTP 429, HTTP 5xx, SHED]
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
logs:
  level: info
