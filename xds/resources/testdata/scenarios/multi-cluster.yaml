# cart prefers its local endpoint. The global Service stock has no known endpoints, so calls go to its ClusterIP.
clients: [redirect]
redirects: {127.1.0.1: "10.96.0.1:80", 127.1.0.2: "10.96.0.2:80"}
clusters: [to/127.1.0.1/shop.Cart, to/127.1.0.2/shop.Stock]
---
apiVersion: v1
kind: Service
metadata:
  name: cart
  namespace: shop
  annotations: {service.cilium.io/global: "true", service.cilium.io/affinity: local}
spec: {clusterIP: 10.96.0.1, ports: [{name: grpc, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints: [{addresses: [10.0.1.1]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: cart-west
  namespace: shop
  labels: {kubernetes.io/service-name: cart, multicluster.kubernetes.io/source-cluster: west}
addressType: IPv4
ports: [{name: grpc, port: 50051}]
endpoints: [{addresses: [10.1.1.1]}]
---
apiVersion: v1
kind: Service
metadata: {name: stock, namespace: shop, annotations: {service.cilium.io/global: "true"}}
spec: {clusterIP: 10.96.0.2, ports: [{name: grpc, port: 80}]}
