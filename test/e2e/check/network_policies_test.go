//go:build integration

package check_test

// blockTLSPort checks that a policy is reported before any pod has mTLS.
func blockTLSPort(u *user) {
	u.do("kubectl create namespace bank && kubectl -n bank create serviceaccount default")
	u.apply(`
{apiVersion: v1, kind: Pod, metadata: {name: pay, namespace: bank}, spec: {containers: [{name: pay, image: pay}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: db, namespace: bank},
  spec: {containers: [{name: db, image: db, ports: [{containerPort: 5432}, {containerPort: 9187}]}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: sql, namespace: bank}, spec: {podSelector: {},
  ingress: [{ports: [{port: 5432}]}], egress: [{ports: [{port: 53}]}, {ports: [{port: 5432}]}]}}`)
	u.do("kubectl label namespace bank fingerpost.dev/inject=envoy")
	patch := u.expect("NetworkPolicy bank/sql", note,
		"egress and ingress rules", "from bank/pay to port 5432 of bank/db", "also opens port 9187").Command
	u.run(patch)
	if _, err := u.shell(patch); err == nil {
		u.t.Error("the patch applied to a policy that had changed")
	}
	u.expect("network policies", note, "bank/sql (port 9187)")
	u.do("kubectl -n bank delete networkpolicies,pods --all && kubectl label namespace bank fingerpost.dev/inject-")
}
