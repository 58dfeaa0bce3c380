package agentclient

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// CheckNamespace returns an error if a namespace is known not to exist. It uses only the user's own permissions, so it
// reveals nothing to a user who is restricted to other namespaces: the command's query is then denied.
func (s *Source) CheckNamespace(ctx context.Context, name string) error {
	if name == "" {
		return nil
	}
	if isMissing, others := s.lacksNamespace(ctx, name); isMissing {
		return fmt.Errorf("namespace %s not found%s", name, suggest.DidYouMean(name, others))
	}
	return nil
}

// lacksNamespace reports whether a namespace certainly does not exist, and returns the names to suggest instead.
func (s *Source) lacksNamespace(ctx context.Context, name string) (isMissing bool, others []string) {
	if c := s.cluster; c != nil {
		const path = "/api/v1/namespaces"
		switch code := kubeclient.Code(c.api.Get(ctx, path+"/"+name, nil)); {
		case code == http.StatusNotFound:
			// Without permission to list namespaces, there is no suggestion.
			_ = kubeclient.EachMetadata(ctx, c.api, path, func(m *metav1.PartialObjectMetadata) { others = append(others, m.Name) })
			return true, others
		case code != http.StatusForbidden || !c.mayExec:
			return false, nil
		}
	}
	others, err := adminapi.Get[[]string](ctx, s.WithWarnings(nil), adminapi.Namespaces, nil)
	return err == nil && !slices.Contains(others, name), others
}
