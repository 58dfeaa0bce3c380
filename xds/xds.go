// Package xds defines the types shared by the compiler and the ADS server: xDS resources that are typed, scoped,
// validated, and encoded once for all clients.
//
//	xds/resources ──xds.Update──▶ xds/ads ──▶ Envoy, gRPC clients
package xds

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/xds/internal/served"
)

// Type is a resource type that the agent serves. Additions are sent in type order: CDS, EDS, LDS, RDS (xDS protocol,
// "Eventual consistency considerations"). RTDS and SDS are exceptions and are sent first, because a starting Envoy
// waits for them.
type Type uint8

// The resource types, in sending order.
const (
	Cluster Type = iota
	Endpoint
	Listener
	Route
	Runtime
	Secret
	// Extension is the configuration of a filter that changes without its listener (ECDS).
	Extension
)

var (
	typeURLs = [served.Types]string{
		Cluster:   "type.googleapis.com/envoy.config.cluster.v3.Cluster",
		Endpoint:  "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
		Listener:  "type.googleapis.com/envoy.config.listener.v3.Listener",
		Route:     "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
		Runtime:   "type.googleapis.com/envoy.service.runtime.v3.Runtime",
		Secret:    "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
		Extension: "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig",
	}
	shortNames = [served.Types]string{
		Cluster: "cds", Endpoint: "eds", Listener: "lds", Route: "rds", Runtime: "rtds", Secret: "sds", Extension: "ecds",
	}
)

// Types returns the number of types, for use with range.
func Types() Type { return served.Types }

// URL returns the type URL used in requests and responses.
func (t Type) URL() string { return typeURLs[t] }

// String returns the short name: cds, eds, lds, rds, rtds, sds or ecds.
func (t Type) String() string { return shortNames[t] }

// HasWildcard reports whether a subscription without names means all resources (xDS protocol, "How
// the client specifies what resources to return": LDS and CDS only).
func (t Type) HasWildcard() bool { return t == Cluster || t == Listener }

// TypeOf returns the type for a type URL, or false if the agent does not serve it.
func TypeOf(url string) (Type, bool) {
	for t, u := range typeURLs {
		if u == url {
			return Type(t), true
		}
	}
	return 0, false
}

// Scope determines which clients can see a resource. Each client has an ordered list of scopes; if several contain the
// same type and name, the first wins. The zero Scope is shared by all clients.
type Scope string

// Shared is the scope visible to every client.
const Shared Scope = ""

// NamespaceScope returns the scope for the clients in one Kubernetes namespace.
func NamespaceScope(namespace string) Scope { return Scope("ns/" + namespace) }

// NamedOnly reports whether the scope is excluded from wildcard subscriptions. This applies to the API listeners of
// gRPC clients, because Envoy logs a warning for each one that it receives.
func (s Scope) NamedOnly() bool { return len(s) > 4 && s[:4] == "api/" }

// OnDemand reports whether on-demand clients must request the scope's clusters and endpoints by name, rather than
// receive them through their wildcard.
func (s Scope) OnDemand() bool {
	return strings.HasPrefix(string(s), "ns/") || strings.HasPrefix(string(s), "demand/") || strings.HasPrefix(string(s), "fallback/") ||
		strings.HasPrefix(string(s), "unready/")
}

// APIScope returns the scope of a namespace's API listeners; see [Scope.NamedOnly].
func APIScope(namespace string) Scope { return Scope("api/" + namespace) }

// ProxylessScope returns the scope of the API listeners and clusters that a namespace's proxyless clients have
// requested by Service name; see [Scope.NamedOnly].
func ProxylessScope(namespace string) Scope { return Scope("api/dial/" + namespace) }

// AuthorityScope returns the scope of the authority clusters for a namespace's Services, used by clients that preload
// all clusters.
func AuthorityScope(namespace string) Scope { return Scope("alias/" + namespace) }

// TableScope returns the scope of a namespace's route table for a cluster mode.
func TableScope(namespace, mode string) Scope { return Scope("table/" + mode + "/" + namespace) }

// BackendScope returns the scope of the clusters referenced by a namespace's route tables.
func BackendScope(namespace string) Scope { return Scope("backend/" + namespace) }

// DemandScope returns the scope of the authority clusters that a namespace's clients have requested on demand.
func DemandScope(namespace string) Scope { return Scope("demand/" + namespace) }

// FallbackScope returns the scope of the placeholders for nonexistent clusters, for a namespace's clients whose
// unknown.sock is at the given path.
func FallbackScope(namespace, socket string) Scope {
	return Scope("fallback/" + namespace + "#" + socket)
}

// UnreadyScope returns the scope of the placeholders for clusters without endpoints, for a namespace's clients whose
// unknown.sock is at the given path. It takes precedence over the scopes of the real clusters.
func UnreadyScope(namespace, socket string) Scope {
	return Scope("unready/" + namespace + "#" + socket)
}

// ID identifies a resource.
type ID struct {
	Type  Type
	Name  string
	Scope Scope
}

// Resource is an immutable, encoded resource.
type Resource struct {
	ID
	// Version depends only on the content, so all agents assign the same version to the same content.
	Version string
	// Body, Delta and SotW share their bytes with each other and with all responses, and must not be modified.
	Body *anypb.Any
	// Delta is the resource encoded as a DeltaDiscoveryResponse field, including tag and length. SotW is the suffix of
	// Delta that encodes it as a DiscoveryResponse field.
	Delta, SotW []byte
	// Delivery applies only to clusters without EDS, and to one route table of a client. It must not change unless Version does.
	Delivery Delivery
	// Keep is set by [Resource.KeptWhile], and nil otherwise.
	Keep *KeepRule
}

// Delivery says when a client may receive a resource.
type Delivery uint8

// Values of [Delivery].
const (
	// InOrder sends a resource before those that can refer to it.
	InOrder Delivery = iota
	// AfterRoutes waits until the client has accepted its other route tables.
	AfterRoutes
	// Withheld waits until another version replaces the resource. It still hides those in later scopes.
	Withheld
)

// NewResource validates and encodes m. It returns an error if m violates its protoc-gen-validate constraints or cannot
// be encoded.
func NewResource(id ID, m proto.Message) (*Resource, error) {
	if v, ok := m.(interface{ ValidateAll() error }); ok {
		if err := v.ValidateAll(); err != nil {
			return nil, fmt.Errorf("invalid %s resource %q: %w", id.Type, id.Name, err)
		}
	}
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("failed to encode %s resource %q: %w", id.Type, id.Name, err)
	}
	sum := sha256.Sum256(value)
	r := &Resource{ID: id, Version: base64.RawURLEncoding.EncodeToString(sum[:8])}
	r.frame(value)
	return r, nil
}

// WithVersion returns a copy of the resource with an explicit version, which must change whenever the content does.
func (r *Resource) WithVersion(version string) *Resource {
	out := &Resource{ID: r.ID, Version: version}
	out.frame(r.Body.GetValue())
	return out
}

// frame encodes the resource as it appears in responses. Resources are field 2 in both kinds of response, and the body
// is also field 2 of a delta Resource. Writing the body last therefore makes the SotW encoding a suffix of the delta
// encoding.
func (r *Resource) frame(value []byte) {
	const versionField, listField, bodyField, nameField = 1, 2, 2, 3
	url := r.Type.URL()
	text := func(n protowire.Number, size int) int { return protowire.SizeTag(n) + protowire.SizeBytes(size) }
	body := text(1, len(url)) + text(2, len(value))
	size := text(nameField, len(r.Name)) + text(versionField, len(r.Version)) + text(bodyField, body)
	b := make([]byte, 0, text(listField, size))
	b = protowire.AppendTag(b, listField, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	b = protowire.AppendTag(b, nameField, protowire.BytesType)
	b = protowire.AppendString(b, r.Name)
	b = protowire.AppendTag(b, versionField, protowire.BytesType)
	b = protowire.AppendString(b, r.Version)
	head := len(b)
	b = protowire.AppendTag(b, bodyField, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(body))
	b = protowire.AppendTag(b, 1, protowire.BytesType)
	b = protowire.AppendString(b, url)
	b = protowire.AppendTag(b, 2, protowire.BytesType)
	b = protowire.AppendBytes(b, value)
	r.Delta, r.SotW = b, b[head:]
	r.Body = &anypb.Any{TypeUrl: url, Value: b[len(b)-len(value):]}
}

// Completeness indicates whether discovery has finished for a scope, and therefore whether an unpublished name is known
// not to exist.
type Completeness uint8

// When several scopes are combined, the highest value applies.
const (
	// Complete means that the services of every owner are known, so an unpublished name does not exist. It is the zero
	// value.
	Complete Completeness = iota
	// Failed means that a discovery attempt failed and will be retried. Clients keep the resources that they hold, even
	// if unpublished.
	Failed
	// Pending means that discovery is in progress. It is like Failed, but responses to SotW clients that already hold
	// resources are also delayed.
	Pending
)

// Update is a set of changes that are applied atomically. The zero value changes nothing.
type Update struct {
	Set    []*Resource
	Remove []ID
	// Evidence holds the new completeness of each scope whose completeness changed.
	Evidence map[Scope]Completeness
}

// Empty reports whether the update changes nothing.
func (u *Update) Empty() bool {
	return len(u.Set) == 0 && len(u.Remove) == 0 && len(u.Evidence) == 0
}
