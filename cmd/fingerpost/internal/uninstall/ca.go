package uninstall

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// findProvidedCA records whether the CA's Secret holds a CA that the controller did not generate.
func (u *uninstaller) findProvidedCA(ctx context.Context) error {
	var list corev1.SecretList
	query := url.Values{"fieldSelector": {"metadata.name=" + protocol.CAName}}
	err := u.api.Send(ctx, http.MethodGet, secretKind.path("v1", u.Namespace), query, nil, &list)
	if err != nil && kubeclient.Code(err) != http.StatusForbidden { // findInstalled reports the missing permission
		return fmt.Errorf("failed to read Secret %s/%s: %w", u.Namespace, protocol.CAName, err)
	}
	u.keepsCA = len(list.Items) > 0 && ca.IsProvided(&list.Items[0])
	return nil
}

// isKeptCA reports whether an object is the Secret of a CA that the controller did not generate.
func (u *uninstaller) isKeptCA(o *object) bool {
	return u.keepsCA && o.kind.Kind == secretKind.Kind && o.Metadata.Namespace == u.Namespace && o.Metadata.Name == protocol.CAName
}
