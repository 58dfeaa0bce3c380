//go:build integration

package kube_test

import (
	"net/http"
	"os"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/test/harness"
)

// An agent takes a 404 for the policies and for their CRD to mean that there are no policies. It cannot rely on the
// discovery paths, for which a starting API server sometimes returns 404.
func TestStartingAPIServerNeverDeniesTheCRD(t *testing.T) {
	manifest, err := os.ReadFile("../../daemonset/components/controller/authorization.yaml")
	if err != nil {
		t.Fatal(err)
	}
	crd := &unstructured.Unstructured{}
	if err := yaml.Unmarshal(manifest, crd); err != nil {
		t.Fatal(err)
	}
	api := harness.StartAPIServer(t)
	api.InstallCRDs(t, crd)
	client, err := rest.HTTPClientFor(api.Config)
	if err != nil {
		t.Fatal(err)
	}
	defer harness.CloseIdleConnections(api.Config)

	api.Stop()
	var polls sync.WaitGroup
	const crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/"
	for _, path := range []string{crds + authz.CRDName, authz.PoliciesPath} {
		url := api.Config.Host + path
		polls.Go(func() {
			for ticks := time.Tick(10 * time.Millisecond); t.Context().Err() == nil; <-ticks {
				response, err := client.Get(url)
				if err != nil {
					continue
				}
				_ = response.Body.Close()
				switch response.StatusCode {
				case http.StatusNotFound:
					t.Errorf("the starting API server does not find %s", path)
					return
				case http.StatusOK:
					return
				}
			}
		})
	}
	api.Restart(t)
	polls.Wait()
}
