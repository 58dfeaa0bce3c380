# With this CPU limit, grpc-java loads classes for seconds between its first connect and its HTTP/2 preface.
apiVersion: v1
kind: Pod
metadata:
  name: java-client
  namespace: shop
  labels: {fingerpost.dev/inject: envoy}
spec:
  restartPolicy: Never
  containers:
    - name: client
      image: java-client:kind
      imagePullPolicy: Never
      args: ["cart.shop.svc.cluster.local:50051", shop.v1.Cart/Say, "120"]
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        limits: {cpu: 100m, memory: 256Mi}
