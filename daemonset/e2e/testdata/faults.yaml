# A Deployment of TestCheckNamesPlantedFaults. All its pods are on one node, so that a host port is reachable.
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, namespace: SPACE}
spec:
  selector: {matchLabels: {app: NAME}}
  strategy: {type: STRATEGY}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      nodeSelector: {kubernetes.io/hostname: NODE}
      terminationGracePeriodSeconds: 2
      containers:
        - name: CONTAINER
          image: workload:kind
          imagePullPolicy: Never
          args: [ARGS]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          ports: [PORTS]
          resources: {requests: {cpu: 10m, memory: 16Mi}}
