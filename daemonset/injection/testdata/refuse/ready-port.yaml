# want: container first uses port 15001, 15002 or 15004
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: shop, labels: {fingerpost.dev/inject: envoy}, annotations: {}}
spec: {initContainers: [{name: first, image: app, ports: [{containerPort: 15002, protocol: TCP}]}], containers: [{name: app, image: app}]}
