package mtlsfixture

import (
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// AllowLease lets the agent become the writer of Events and route statuses in the test's controller namespace.
func AllowLease(n *testbed.TLSNode) {
	t, rbac := n.T, n.API.Client.RbacV1()
	meta := metav1.ObjectMeta{Name: "lease"}
	_, err := rbac.Roles(n.Control.Namespace).Create(t.Context(), &rbacv1.Role{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, Verbs: []string{"*"}},
	}}, metav1.CreateOptions{})
	must(t, err)
	_, err = rbac.RoleBindings(n.Control.Namespace).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: meta,
		RoleRef:    rbacv1.RoleRef{Kind: "Role", Name: meta.Name},
		Subjects:   []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "fingerpost", Name: "fingerpost"}},
	}, metav1.CreateOptions{})
	must(t, err)
}
