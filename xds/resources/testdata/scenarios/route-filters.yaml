# An HTTPRoute with header changes, a rewrite, a redirect and a mirror.
include: [canary]
clients: [on-demand, permissive]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  clusterIP: 10.96.0.3
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, namespace: shop, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{name: http, port: 8080}]
endpoints:
  - {addresses: [10.0.3.1], targetRef: {kind: Pod, name: web-1, uid: web-1}}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: shop
  uid: web-1
  labels: {app: web, pod-template-hash: v1}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-v1, uid: web-v1, controller: true}]
spec: {nodeName: n1, containers: [{name: app, ports: [{name: http, containerPort: 8080}]}]}
status: {phase: Running, podIP: 10.0.3.1, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: web, port: 80}]
  rules:
    - matches: [{path: {type: PathPrefix, value: /old}}]
      filters: [{type: RequestRedirect, requestRedirect: {hostname: new.example.com, statusCode: 301}}]
    - filters:
        - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-tier, value: gold}]}}
        - {type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /v2}}}
        - {type: RequestMirror, requestMirror: {backendRef: {name: canary, port: 80}, percent: 10}}
      backendRefs: [{name: web, port: 80}]
