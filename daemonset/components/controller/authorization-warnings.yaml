# Generated from daemonset/chart by go generate.
# kubectl and the API server drop a field without a value, such as "methods:" with its last entry commented out. The rule
# then allows everything, and the CRD cannot reject it without rejecting existing policies.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: fingerpost-authorization-rules
  labels:
    app.kubernetes.io/part-of: fingerpost
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [policy.fingerpost.dev]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [authorizationpolicies]
        scope: "*"
    namespaceSelector: {}
    objectSelector: {}
    matchPolicy: Equivalent
  variables:
    - name: rules
      expression: object.spec.?rules.orValue([])
    - name: oldRules
      expression: "oldObject == null ? [] : oldObject.spec.?rules.orValue([])"
    - name: hadGRPC
      expression: variables.oldRules.filter(r, has(r.grpc)).map(r, r.name)
    - name: hadPorts
      expression: variables.oldRules.filter(r, has(r.ports)).map(r, r.name)
    # A rule with only ports is the usual rule for TCP, so it is suspect only if it had grpc before.
    - name: allCalls
      expression: >-
        variables.rules.filter(r, !has(r.grpc) && !has(r.allCalls) && (!has(r.ports) || r.name in variables.hadGRPC))
        .map(r, string(r.name))
    - name: allMethods
      expression: variables.rules.filter(r, has(r.grpc) && r.grpc.exists(s, !has(s.methods))).map(r, string(r.name))
    - name: allPorts
      expression: variables.rules.filter(r, !has(r.ports) && r.name in variables.hadPorts).map(r, string(r.name))
  validations:
    - expression: size(variables.allCalls) == 0
      messageExpression: >-
        "these rules allow all calls, because grpc is omitted or empty: " + variables.allCalls.join(", ") +
        ". List services, or set allCalls: true"
    - expression: size(variables.allMethods) == 0
      messageExpression: >-
        "these rules allow all methods of a service, because methods is omitted or empty: " +
        variables.allMethods.join(", ") + ". List methods, or set methods: ['*']"
    - expression: size(variables.allPorts) == 0
      messageExpression: >-
        "these rules now allow calls on all ports, because ports is omitted or empty: " + variables.allPorts.join(", ")
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fingerpost-authorization-rules
  labels:
    app.kubernetes.io/part-of: fingerpost
spec:
  policyName: fingerpost-authorization-rules
  validationActions: [Warn]
