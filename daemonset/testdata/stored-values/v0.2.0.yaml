platform: ""
image:
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
createNamespace: false
agent:
  args: []
  env: {}
identity:
  enabled: true
observe:
  enabled: true
redirect:
  enabled: true
injection:
  method: auto
  image: ""
  failurePolicy: Ignore
controller:
  enabled: false
  replicas: 2
  certificateLifetime: 24h
  rotationDelay: 5m
  rotationTimeout: 1h
clients:
  tls:
    enabled: auto
startupTaint:
  enabled: false
podMonitor:
  enabled: false
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
  objective: 99.9
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
logs:
  level: info
