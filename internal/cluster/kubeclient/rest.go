package kubeclient

import (
	"fmt"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/rest"
)

// NewREST returns client-go's REST client for one API group version. Unlike [Client], it applies the rate limit of the
// configuration and honors Retry-After. It discards API warnings. Pass an httpClient to share connections, or nil.
func NewREST(
	config *rest.Config, httpClient *http.Client, version schema.GroupVersion, codecs runtime.NegotiatedSerializer,
) (client *rest.RESTClient, err error) {
	config = rest.CopyConfig(config)
	config.APIPath, config.GroupVersion, config.NegotiatedSerializer = "/apis", &version, codecs
	if version.Group == "" {
		config.APIPath = "/api"
	}
	config.WarningHandler = rest.NoWarnings{}
	if httpClient == nil {
		client, err = rest.RESTClientFor(config)
	} else {
		client, err = rest.RESTClientForConfigAndClient(config, httpClient)
	}
	if err != nil {
		return nil, fmt.Errorf("API server: %w", err)
	}
	return client, nil
}

// Codecs returns codecs for Status objects and for the given API groups, such as corev1.AddToScheme.
func Codecs(groups ...func(*runtime.Scheme) error) runtime.NegotiatedSerializer {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, schema.GroupVersion{Version: "v1"})
	for _, add := range groups {
		utilruntime.Must(add(scheme))
	}
	return serializer.NewCodecFactory(scheme).WithoutConversion()
}
