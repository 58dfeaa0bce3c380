# The listeners, routes and clusters with which a sidecar falls back while it has no lease.
include: [cart]
listeners: true
clients: [redirect]
redirects: {127.1.0.1: "10.96.0.1:80"}
