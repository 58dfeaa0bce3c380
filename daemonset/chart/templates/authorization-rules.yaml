{{- if .Values.controller.enabled }}
{{- range $name, $action := dict "fingerpost-authorization-rules" "Deny" "fingerpost-authorization-ports" "Warn" }}
---
# kubectl and the API server drop a field without a value, such as "methods:" with its last entry commented out. The rule
# would then allow more. Stored rules keep their meaning, so only new and changed rules are checked.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  {{- include "fingerpost.metadata" (list $) | nindent 2 }}
spec:
  failurePolicy: {{ eq $action "Deny" | ternary "Fail" "Ignore" }}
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
    - name: oldRules
      expression: "oldObject == null ? [] : oldObject.spec.?rules.orValue([])"
    - name: rules
      expression: object.spec.?rules.orValue([]).filter(r, !variables.oldRules.exists(old, old.name == r.name && old == r))
    {{- if eq $action "Deny" }}
    - name: hadGRPC
      expression: variables.oldRules.filter(r, has(r.grpc)).map(r, r.name)
    # A rule with only ports is the usual rule for TCP, so it is suspect only if it had grpc before.
    - name: allCalls
      expression: >-
        variables.rules.filter(r, !has(r.grpc) && !has(r.allCalls) && (!has(r.ports) || r.name in variables.hadGRPC))
        .map(r, string(r.name))
    - name: allMethods
      expression: variables.rules.filter(r, has(r.grpc) && r.grpc.exists(s, !has(s.methods))).map(r, string(r.name))
  validations:
    - expression: size(variables.allCalls) == 0
      messageExpression: >-
        "these rules would allow all calls, because grpc is omitted or empty: " + variables.allCalls.join(", ") +
        ". List services, or set allCalls: true"
    - expression: size(variables.allMethods) == 0
      messageExpression: >-
        "these rules would allow all methods of a service, because methods is omitted or empty: " +
        variables.allMethods.join(", ") + ". List methods, or set methods: ['*']"
    {{- else }}
    # No field confirms that ports is removed on purpose.
    - name: hadPorts
      expression: variables.oldRules.filter(r, has(r.ports)).map(r, r.name)
    - name: allPorts
      expression: variables.rules.filter(r, !has(r.ports) && r.name in variables.hadPorts).map(r, string(r.name))
  validations:
    - expression: size(variables.allPorts) == 0
      messageExpression: >-
        "these rules now allow calls on all ports, because ports is omitted or empty: " + variables.allPorts.join(", ")
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  {{- include "fingerpost.metadata" (list $) | nindent 2 }}
spec:
  policyName: {{ $name }}
  validationActions: [{{ $action }}]
{{- end }}
{{- end }}
