# Names that nothing serves get placeholders.
include: [cart]
clients: [on-demand, proxyless]
clusters:
  - shop/shop.Nobody
  - "at/nobody:80/shop.Cart"
  - "at/cart:81/shop.Cart"
  - "at/cart:80/shop.Nobody"
  - other/shop.Cart
targets: [shop.Nobody, "nobody:80", "www.example.com:443"]
