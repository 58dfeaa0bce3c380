# During an overload, all zones share one priority.
include: [zones]
clients: [on-demand]
clusters: [shop/shop.Cart]
options: {locality: node}
adjustments: {shop/shop.Cart: {}}
spillOver: true
