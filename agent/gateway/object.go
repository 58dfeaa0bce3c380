// Package gateway parses Gateway API HTTPRoutes, GRPCRoutes and ReferenceGrants, in every version that has the v1
// fields.
//
//	JSON ─Decode─▶ Object ─▶ Table ─▶ nodecache.Directory
//	                          (routes, resolved against the current grants)
//
// [Decode] applies the API defaults and never drops a rule, whose calls would fall through to another. A rule with an
// unsupported match or filter is refused, which fails its calls. An unsupported mirror, session, timeout or CORS entry
// is ignored, because the rule is safe without it. Only the [Table] writes routes to the directory.
package gateway

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Group is the API group of the objects.
const Group = gatewayv1.GroupName

// Supported kinds.
const (
	HTTPRoute      = "HTTPRoute"
	GRPCRoute      = "GRPCRoute"
	ReferenceGrant = "ReferenceGrant"
)

// Kinds lists the supported kinds.
var Kinds = []string{HTTPRoute, GRPCRoute, ReferenceGrant}

// Resource returns the name of the kind's resource.
func Resource(kind string) string { return strings.ToLower(kind) + "s" }

// Versions lists the supported API versions, in order of preference. v1alpha1 is excluded because it lacks the required
// v1 fields.
var Versions = []string{"v1", "v1beta1", "v1alpha2"}

// Reads reports whether the kind and version are supported.
func Reads(kind, version string) bool {
	return slices.Contains(Kinds, kind) && slices.Contains(Versions, version)
}

// Object is the cached form of a Gateway API object. It is immutable, and does not alias the data that it was decoded
// from.
type Object struct {
	Kind string
	nodecache.Name
	UID string
	// Version is metadata.resourceVersion.
	Version string
	// Annotations holds only the bookmark annotation that ends a streamed list.
	Annotations map[string]string
	// Route is nil for a ReferenceGrant. Grants are not yet applied to it.
	Route *nodecache.Route
	// APIVersion is the version in which the object was read, such as v1.
	APIVersion string
	// Said is the [StatusDigest] of the status entries that agents have written to the route.
	Said string
	// Grant is nil for a route.
	Grant *Grant
	// Err is the decoding error if both Route and Grant are nil.
	Err error
}

// meta holds the metadata fields in use.
type meta struct {
	Namespace         string            `json:"namespace"`
	Name              string            `json:"name"`
	UID               string            `json:"uid"`
	Generation        int64             `json:"generation"`
	ResourceVersion   string            `json:"resourceVersion"`
	CreationTimestamp metav1.Time       `json:"creationTimestamp"`
	Labels            map[string]string `json:"labels"`
	Annotations       map[string]string `json:"annotations"`
}

// Decode parses an object of the given kind from JSON. The namespace defaults to "default". An object without a UID,
// such as one from a handwritten file, gets a UID derived from its name. If only the spec is invalid, Decode returns
// the object with Err set. Errors are a single line.
func Decode(kind string, data []byte) (*Object, error) {
	var head struct {
		APIVersion string          `json:"apiVersion"`
		Metadata   meta            `json:"metadata"`
		Status     json.RawMessage `json:"status"`
	}
	if err := kjson.Unmarshal(data, &head); err != nil {
		return nil, fmt.Errorf("invalid %s: %s", kind, format.OneLine(err))
	}
	m := head.Metadata
	m.Namespace = cmp.Or(m.Namespace, metav1.NamespaceDefault)
	m.UID = cmp.Or(m.UID, kind+"/"+m.Namespace+"/"+m.Name)
	o := &Object{
		Kind: kind, Name: nodecache.Name{Namespace: m.Namespace, Name: m.Name}, UID: m.UID, Version: m.ResourceVersion,
		APIVersion: Versions[0],
	}
	for _, v := range Versions {
		if head.APIVersion == Group+"/"+v {
			o.APIVersion = v
		}
	}
	if end, ok := m.Annotations[metav1.InitialEventsAnnotationKey]; ok {
		o.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: end}
	}
	hasSessions := false
	switch kind {
	case HTTPRoute:
		var spec gatewayv1.HTTPRouteSpec
		if o.Err = decodeSpec(data, &spec); o.Err == nil {
			o.Route = m.route(nodecache.HTTPRoute, &spec.CommonRouteSpec, spec.Hostnames)
			for i := range spec.Rules {
				o.Route.Rules = append(o.Route.Rules, httpRule(m.Namespace, &spec.Rules[i]))
				hasSessions = hasSessions || spec.Rules[i].SessionPersistence != nil //nolint:staticcheck // existing routes still set it
			}
		}
	case GRPCRoute:
		var spec gatewayv1.GRPCRouteSpec
		if o.Err = decodeSpec(data, &spec); o.Err == nil {
			o.Route = m.route(nodecache.GRPCRoute, &spec.CommonRouteSpec, spec.Hostnames)
			for i := range spec.Rules {
				o.Route.Rules = append(o.Route.Rules, grpcRule(m.Namespace, &spec.Rules[i]))
				hasSessions = hasSessions || spec.Rules[i].SessionPersistence != nil //nolint:staticcheck // existing routes still set it
			}
		}
	case ReferenceGrant:
		var spec gatewayv1.ReferenceGrantSpec
		if o.Err = decodeSpec(data, &spec); o.Err == nil {
			o.Grant = newGrant(m.Namespace, &spec)
		}
	default:
		o.Err = fmt.Errorf("unsupported kind %q", kind)
	}
	if hasSessions {
		o.Err = readSessions(data, o.Route)
	}
	if o.Err != nil {
		o.Route = nil
		o.Err = fmt.Errorf("invalid spec: %s", format.OneLine(o.Err))
	} else if o.Route != nil {
		o.Route.Ignored = annotations.Join(annotations.CheckRoute(&metav1.ObjectMeta{Labels: m.Labels, Annotations: m.Annotations}))
		o.Said = agentStatusDigest(m.Namespace, head.Status)
	}
	return o, nil
}

func decodeSpec[T any](data []byte, spec *T) error {
	return kjson.Unmarshal(data, &struct {
		Spec *T `json:"spec"`
	}{spec})
}

func (m *meta) route(kind nodecache.RouteKind, spec *gatewayv1.CommonRouteSpec, hostnames []gatewayv1.Hostname) *nodecache.Route {
	r := &nodecache.Route{
		UID: m.UID, Generation: m.Generation, Kind: kind, Namespace: m.Namespace, Name: m.Name,
		Created: m.CreationTimestamp.UTC(),
	}
	for i := range spec.ParentRefs {
		r.Parents = append(r.Parents, ParentOf(m.Namespace, &spec.ParentRefs[i]))
	}
	for _, h := range hostnames {
		r.Hostnames = append(r.Hostnames, strings.ToLower(string(h)))
	}
	return r
}

// port returns the port number, or 0 if it is unset or out of range.
func port(p *gatewayv1.PortNumber) uint16 {
	if n := ptr.Deref(p, 0); n > 0 && n <= 65535 {
		return uint16(n)
	}
	return 0
}

// backend converts a backendRef of a route in the given namespace. Cross-namespace references are checked against
// grants later.
func backend(namespace string, ref *gatewayv1.BackendRef) nodecache.RouteBackend {
	b := nodecache.RouteBackend{Port: port(ref.Port), Weight: uint32(max(0, ptr.Deref(ref.Weight, 1)))}
	if !nodecache.IsServiceKind(string(ptr.Deref(ref.Group, "")), string(cmp.Or(ptr.Deref(ref.Kind, ""), "Service"))) {
		b.Refused = string(gatewayv1.RouteReasonInvalidKind)
		return b
	}
	b.Service = nodecache.Name{Namespace: string(ptr.Deref(ref.Namespace, gatewayv1.Namespace(namespace))), Name: string(ref.Name)}
	if b.Port == 0 { // required for a Service
		b.Refused = string(gatewayv1.RouteReasonBackendNotFound)
	}
	return b
}
