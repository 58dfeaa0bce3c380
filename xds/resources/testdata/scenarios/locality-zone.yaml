# Clients prefer their zone, and then their region.
include: [zones, route]
clients: [all, on-demand, permissive, proxyless]
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart"]
targets: [shop.Cart, "cart:80"]
options: {locality: zone}
