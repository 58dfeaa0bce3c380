# want: container app uses port 15001, 15002 or 15004
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: shop, labels: {fingerpost.dev/inject: envoy}, annotations: {}}
spec: {containers: [{name: ok, image: app, ports: [{containerPort: 15002, protocol: UDP}]}, {name: app, image: app, ports: [{containerPort: 80}, {containerPort: 15001}]}]}
