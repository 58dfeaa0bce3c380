package webhook

import (
	"context"
	"fmt"
	"net/url"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// readTimeout leaves time to respond from the cache within the webhook's timeout of 5 seconds.
const readTimeout = 2 * time.Second

// NamespaceCache has the last known namespaces. While a control plane is upgraded, one API server can call the webhook
// although the controller's own API server is down or still starting. An error would admit the pod without a sidecar.
type NamespaceCache struct {
	objects *kubeclient.Objects[cachedNamespace]
}

type cachedNamespace struct {
	Metadata struct {
		Labels, Annotations map[string]string
	}
}

// NewNamespaceCache returns an empty cache. Call [NamespaceCache.Run] to fill it.
func NewNamespaceCache(api *kubeclient.Client) *NamespaceCache {
	return &NamespaceCache{kubeclient.NewObjects[cachedNamespace](api, "/api/v1/namespaces", "", func() {})}
}

// Run keeps the cache current until ctx is canceled.
func (c *NamespaceCache) Run(ctx context.Context) { c.objects.Run(ctx) }

// find returns nil if the cache is nil or lacks the namespace.
func (c *NamespaceCache) find(name string) *corev1.Namespace {
	if c == nil {
		return nil
	}
	all, err := c.objects.All()
	if err != nil || all[name] == nil {
		return nil
	}
	metadata := all[name].Metadata
	return &corev1.Namespace{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: metadata.Labels, Annotations: metadata.Annotations},
	}
}

// readNamespace prefers the API server to the cache, which may lack a label that was set just before the pod's creation.
func (o *Options) readNamespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var ns corev1.Namespace
	err := o.API.Get(ctx, "/api/v1/namespaces/"+url.PathEscape(name), &ns)
	if err == nil {
		return &ns, nil
	}
	cached := o.Namespaces.find(name)
	if cached == nil {
		return nil, fmt.Errorf("failed to read namespace %s: %w", name, err)
	}
	o.Log.Warn("failed to read the namespace; using its cached labels", "namespace", name, "error", err)
	return cached, nil
}
