# The variants of the listeners. A running sidecar keeps its listeners, so what they refer to must stay valid.
include: [vault]
pod: vault-1
listeners: true
clients: [ipv6+redirect+strict, all-stats, redirect+strict+envoy-1.39, on-demand+envoy-1.36]
