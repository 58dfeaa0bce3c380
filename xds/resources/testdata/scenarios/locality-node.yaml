# Clients prefer their node.
include: [zones]
clients: [on-demand, proxyless]
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart"]
targets: [shop.Cart]
options: {locality: node}
