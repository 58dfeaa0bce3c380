# Sidecars get endpoint weights and proxyless clients get locality weights, in every cluster that contains the pods.
include: [zones, route]
clients: [all, on-demand, permissive, proxyless]
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart"]
targets: [shop.Cart, "cart:80"]
adjustments: {"at/cart:80/shop.Cart": {cart-2: {weight: 0.05}, cart-3: {weight: 0.5}}}
