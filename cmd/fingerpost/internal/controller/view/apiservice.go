package view

import (
	"context"
	"net/http"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

const (
	apiServiceName = Version + "." + Group
	apiServicePath = "/apis/apiregistration.k8s.io/v1/apiservices/" + apiServiceName
)

// PublishBundle writes the PEM CA bundle into the chart's APIService, which the API server uses to verify the
// controller. It does nothing if the APIService is missing or forbidden, since either means that it was not installed.
func PublishBundle(ctx context.Context, api *kubeclient.Client, bundle []byte) error {
	type spec struct {
		CABundle []byte `json:"caBundle"`
	}
	var service struct{ Spec spec }
	if err := api.Get(ctx, apiServicePath, &service); err != nil {
		if code := kubeclient.Code(err); code == http.StatusNotFound || code == http.StatusForbidden {
			return nil
		}
		return err
	}
	if string(service.Spec.CABundle) == string(bundle) {
		return nil
	}
	return api.Apply(ctx, apiServicePath, "fingerpost-controller", map[string]any{
		"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
		"metadata": map[string]string{"name": apiServiceName}, "spec": spec{bundle},
	})
}
