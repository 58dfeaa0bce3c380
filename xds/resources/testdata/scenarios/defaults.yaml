# A Service without annotations or routes, for every kind of client.
include: [cart]
clients: [on-demand, all, limited, redirect, redirect+permissive, proxyless]
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart", "at/cart:80/"]
targets: [shop.Cart, "cart:80"]
