package view

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// callsObject wraps a response of [adminapi.CallsResource], which may be a list, in a Kubernetes object.
type callsObject struct {
	objectHeader
	Answer json.RawMessage `json:"answer"`
}

// objectNames returns the names of a resource's objects, as "a, b or c".
func objectNames(resource *adminapi.Resource) string {
	var names []string
	for _, e := range resource.Endpoints() {
		names = append(names, e.Object)
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

// refuseList responds to kubectl get for a resource that is not a list.
func refuseList(r *http.Request, resource *adminapi.Resource) (any, error) {
	if resource == adminapi.CallsResource {
		return nil, badRequest("calls cannot be listed; use fingerpost calls, top or tap, or kubectl get calls NAME -o yaml, where NAME is %s",
			objectNames(resource))
	}
	namespace := cmp.Or(r.PathValue("namespace"), metav1.NamespaceDefault)
	return nil, badRequest("specify what to explain: see fingerpost explain --help, or use %s",
		shell.Command("kubectl get --raw %s/namespaces/%s%s?from=%s/POD&path=/PACKAGE.SERVICE/METHOD",
			groupPath, namespace, adminapi.ExplainCall.Path, namespace))
}

// getResponse serves an endpoint's whole response as one object. The response is restricted to the namespace of the
// request, unless the user may list the pods of all namespaces.
func (s *server) getResponse(r *http.Request, resource *adminapi.Resource) (any, error) {
	namespace, name, query := r.PathValue("namespace"), r.PathValue("name"), r.URL.Query()
	isCalls, endpoints := resource == adminapi.CallsResource, resource.Endpoints()
	i := slices.IndexFunc(endpoints, func(e *adminapi.Endpoint) bool { return e.Object == name })
	switch {
	case i < 0 && isCalls:
		return nil, notFound("calls %q not found: must be %s", name, objectNames(resource))
	case i < 0:
		return nil, notFound("%s %q not found: must be %s", resource.Name, name, objectNames(resource))
	}
	e := endpoints[i]
	if err := s.authorize(r, namespace); err != nil {
		return nil, err
	}
	if namespace != "" && e.Subject != nil && !adminapi.InNamespace(e.Subject(query), namespace) {
		return nil, badRequest("invalid object %q: must be NAMESPACE/NAME in namespace %s", e.Subject(query), namespace)
	}
	visible := namespace
	if namespace != "" && s.authorize(r, "") == nil {
		visible = ""
	}
	if !isCalls {
		query.Del(e.NamespaceParam)
	}
	body, err := s.queryAgents(r, visible, e, query)
	if err != nil {
		return nil, err
	}
	if isCalls {
		return callsObject{newHeader(resource.Kind, &metav1.ObjectMeta{Namespace: namespace, Name: name}), body}, nil
	}
	return adminapi.Override(body, newHeader(resource.Kind, nil))
}

// objectHeader has the fields that turn a row or response of the admin API into a Kubernetes object.
type objectHeader struct {
	metav1.TypeMeta
	Metadata *metav1.ObjectMeta `json:"metadata,omitempty"`
}

func newHeader(kind string, metadata *metav1.ObjectMeta) objectHeader {
	return objectHeader{metav1.TypeMeta{APIVersion: groupVersion, Kind: kind}, metadata}
}

func withoutHeader(object json.RawMessage) (json.RawMessage, error) {
	return adminapi.Omit(object, "apiVersion", "kind", "metadata")
}
