# The only pod of a priority moves to the next priority when it is demoted.
include: [zones]
clients: [on-demand, proxyless]
clusters: [shop/shop.Cart, "at/cart:80/shop.Cart"]
targets: [shop.Cart]
options: {locality: node}
adjustments: {shop/shop.Cart: {cart-1: {weight: 0.1, demoted: true}}}
