# The volume of the etcd member on one node.
apiVersion: v1
kind: PersistentVolume
metadata: {name: etcd-NODE, labels: {app: etcd}}
spec:
  storageClassName: shop-etcd
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  hostPath: {path: DIRECTORY, type: DirectoryOrCreate}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]
