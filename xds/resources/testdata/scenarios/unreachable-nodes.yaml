# Pods on unreachable nodes come after all others, and before the ClusterIP.
include: [zones]
clients: [on-demand, proxyless]
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart"]
targets: [shop.Cart]
lostNodes: [n2, n4]
