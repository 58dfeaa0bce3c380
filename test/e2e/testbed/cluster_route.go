package testbed

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"
)

// CreateRoute creates a route for a Service, with the same name. rules is YAML, as for [NewRoute].
func (c *Cluster) CreateRoute(t *testing.T, kind, service, rules string) {
	t.Helper()
	resource := schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1", Resource: strings.ToLower(kind) + "s"}
	text := fmt.Sprintf(`
apiVersion: %s
kind: %s
metadata: {name: %s}
spec:
  parentRefs: [{group: "", kind: Service, name: %[3]s}]
  rules:
%s`, resource.GroupVersion(), kind, service, rules)
	route := &unstructured.Unstructured{}
	err := yaml.Unmarshal([]byte(text), &route.Object)
	if err == nil {
		_, err = c.Dynamic(t).Resource(resource).Namespace(c.NS).Create(t.Context(), route, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}
