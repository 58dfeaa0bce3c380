package agent_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestEmptyNamespaceIsKnownUntilItIsDeleted(t *testing.T) {
	w := newWiredAgent(t)
	empty := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "empty", UID: "empty"}}
	w.api.put(empty)
	w.api.put(w.pod(1, 0))
	w.start()
	waitNamespaces := func(want ...string) {
		t.Helper()
		rig.Eventually(t, soon, func() error {
			var got []string
			if err := getJSON(w.ownAdminSocket(), "/namespaces", &got); err != nil || !slices.Equal(got, want) {
				return fmt.Errorf("got %q, %v, want %q", got, err, want)
			}
			return nil
		})
	}
	waitNamespaces("empty", "prod")
	w.api.remove(empty)
	waitNamespaces("prod")
}
