# Sidecars send spans to a collector.
include: [cart]
options: {tracing: "otlp:collector.obs:4317", tracingSampleRate: 1%}
listeners: true
clients: [all]
