# The first pod of a cold node. It makes one call.
apiVersion: v1
kind: Pod
metadata:
  name: NAME
  namespace: cold
  labels: {}
spec:
  nodeSelector: {kubernetes.io/hostname: NODE}
  restartPolicy: Never
  initContainers: []
  containers:
    - name: client
      image: workload:kind
      imagePullPolicy: Never
      args: [once, -services, cold.v1.Server, -target, "server.cold.svc.cluster.local.:50051"]
      resources: {requests: {cpu: 10m, memory: 16Mi}}
