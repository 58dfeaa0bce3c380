# Load the image into the nodes first: make image IMAGE=fingerpost:kind ARCHS=host, then kind load image-archive.
image:
  repository: fingerpost
  tag: kind
agent:
  resources:
    requests:
      cpu: 100m
      memory: 32Mi
    limits:
      memory: 256Mi
  maxUnavailable: 1
  resourceQuota: false
logs:
  format: text
