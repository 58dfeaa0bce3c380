package envoy

import (
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// Assignment renders the endpoints of a plan, for any kind of client.
func Assignment(plan *endpoints.Plan) *endpointv3.ClusterLoadAssignment {
	if plan.LacksTLS {
		return localAssignment(plan.Ref.Name, noTLSAddress())
	}
	cla := &endpointv3.ClusterLoadAssignment{ClusterName: plan.Ref.Name}
	if plan.Sticky {
		cla.Policy = &endpointv3.ClusterLoadAssignment_Policy{OverprovisioningFactor: number(10_000)}
	}
	encoded := ownerMetadataCache{}
	for _, g := range plan.Groups {
		lbs := make([]*endpointv3.LbEndpoint, len(g.Endpoints))
		for i, e := range g.Endpoints {
			lbs[i] = lbEndpoint(e, encoded)
			if e.LastResort {
				// Not in lbEndpoint: placeholders embed their endpoints, so sidecars would rebuild those clusters.
				lbs[i].Metadata = namedOwnerMetadata(callstats.FallbackOwner)
			}
			if !e.IsServing() && !g.CallsDraining {
				lbs[i].HealthStatus = corev3.HealthStatus_DRAINING
			}
			if g.EndpointWeights != nil {
				lbs[i].LoadBalancingWeight = number(g.EndpointWeights[i])
			}
		}
		cla.Endpoints = append(cla.Endpoints, &endpointv3.LocalityLbEndpoints{
			Locality:            &corev3.Locality{Region: g.Region, Zone: g.Zone, SubZone: g.SubZone},
			Priority:            g.Priority,
			LoadBalancingWeight: number(g.Weight),
			LbEndpoints:         lbs,
		})
	}
	if plan.IsDialedPod && len(plan.Groups) > 0 {
		cla.Endpoints = append(cla.Endpoints, failureSignal(plan))
	}
	return cla
}

type ownerMetadataCache map[*nodecache.Common]*corev3.Metadata

// lbEndpoint returns a healthy endpoint. encoded caches the metadata of owners.
func lbEndpoint(e endpoints.Endpoint, encoded ownerMetadataCache) *endpointv3.LbEndpoint {
	lb := &endpointv3.LbEndpoint{
		HealthStatus:   corev3.HealthStatus_HEALTHY,
		HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: endpointAddress(e)}},
	}
	switch owner := e.Pod.Common; {
	case e.TLS && e.IsPodUnknown():
		lb.Metadata = namedOwnerMetadata("")
	case e.Pod.Name == "" || e.Host != "":
	case e.TLS, e.HashKey != "": // not shared, because it is modified below
		lb.Metadata = ownerMetadata(owner)
	default:
		if encoded[owner] == nil {
			encoded[owner] = encodeMetadata(ownerMetadata(owner))
		}
		lb.Metadata = encoded[owner]
	}
	if e.HashKey != "" {
		setHashKey(lb, e.HashKey)
	}
	if e.TLS {
		callByTLS(lb, e) // the server's sidecar tries both IP families
	} else if e.OtherAddr.IsValid() {
		addAddress(lb, e.OtherAddr, e.Addr.Port())
	}
	return lb
}

// staticAssignment returns an assignment with a single fixed address.
func staticAssignment(name string, address *corev3.Address) *endpointv3.ClusterLoadAssignment {
	return &endpointv3.ClusterLoadAssignment{ClusterName: name, Endpoints: []*endpointv3.LocalityLbEndpoints{{
		LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}}}},
	}}}
}

// localAssignment returns an assignment that points an EDS cluster at one of the sidecar's own listeners.
func localAssignment(name string, listener *corev3.Address) *endpointv3.ClusterLoadAssignment {
	cla := staticAssignment(name, listener)
	cla.Endpoints[0].Locality, cla.Endpoints[0].LoadBalancingWeight = &corev3.Locality{}, number(1)
	return cla
}

// ownerMetadata returns endpoint metadata that names the pod's owner. Envoy reports it with each call, so the agent can
// attribute calls even after the pod is deleted.
func ownerMetadata(c *nodecache.Common) *corev3.Metadata {
	_, name, _ := strings.Cut(c.OwnerName, "/")
	return namedOwnerMetadata(c.Namespace + "/" + name)
}

func namedOwnerMetadata(owner string) *corev3.Metadata {
	return &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{callstats.EndpointMetadata: {
		Fields: map[string]*structpb.Value{callstats.EndpointOwner: structpb.NewStringValue(owner)},
	}}}
}

// encodeMetadata returns pre-encoded metadata, which marshals identically but whose fields cannot be read. Encoding the
// metadata maps takes longer than the rest of an endpoint, so an owner's endpoints share the result.
func encodeMetadata(m *corev3.Metadata) *corev3.Metadata {
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return m // the error resurfaces when the assignment is encoded
	}
	encoded := &corev3.Metadata{}
	encoded.ProtoReflect().SetUnknown(raw)
	return encoded
}

// endpointAddress returns an endpoint's address. DNS names get a trailing dot to bypass the caller's search domains,
// except for single labels such as localhost, which must match /etc/hosts exactly.
func endpointAddress(e endpoints.Endpoint) *corev3.Address {
	switch {
	case e.Host == "":
		return tcpAddress(e.Addr.Addr().String(), e.Addr.Port())
	case strings.Contains(e.Host, "."):
		return tcpAddress(e.Host+".", e.Addr.Port())
	}
	return tcpAddress(e.Host, e.Addr.Port())
}
