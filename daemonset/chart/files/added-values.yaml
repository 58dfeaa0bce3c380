# The defaults that values.yaml gained after v0.2.0. `helm upgrade --reuse-values` ignores the new values.yaml.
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
  budgetFactor: 1
redirect:
  balanceDetectedPorts: auto
sidecarPriority:
  enabled: true
injection:
  resources: {}
controller:
  port: 10250
  hostNetwork: false
  removalGuards: true
  apiService:
    enabled: true
  priorityClassName: ""
  tolerations: []
  nodeSelector: {}
  affinity: {}
  podLabels: {}
  podAnnotations: {}
hooks:
  upgradeCheck: true
  uninstallCheck: auto
  printLogs: false
  timeoutSeconds: 120
networkPolicy:
  enabled: false
