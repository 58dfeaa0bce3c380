package ads

import (
	"errors"
	"fmt"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/mem"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// Module says how a sidecar gets the module that the published clusters and listeners need.
//
// The first cluster response to a new sidecar is the offer, and its reply decides for the sidecar's lifetime. A running
// sidecar gets no offer, because the module's clusters do not work with the listeners that it keeps.
type Module struct {
	// Offer is nil if the sidecar cannot load the module. Unsupported is then the reason.
	Offer       *xds.ModuleOffer
	Unsupported error
	// Without returns the form of a cluster, listener or route table for a sidecar that lacks the module. It is called
	// without locks held, whenever such a resource is sent. The result keeps the original's version.
	Without func(*xds.Resource) (*xds.Resource, error)
}

const moduleNonce = "module"

var errStartedWithoutModule = errors.New("it did not load the module when it started, " +
	"because the agent was of an earlier release or the loading failed")

// moduleState is a stream's knowledge of its client's module.
type moduleState struct {
	step    moduleStep
	missing error // why the client lacks the module, or nil
}

type moduleStep uint8

const (
	moduleDecided  moduleStep = iota
	moduleUnknown             // until the first cluster request
	moduleOfferDue            // the client is new
	moduleOffered
)

func newModuleState(m *Module, delta bool) moduleState {
	switch {
	case m == nil:
		return moduleState{}
	case m.Offer == nil:
		return moduleState{missing: m.Unsupported}
	case !delta: // a SotW client does not tell which clusters it holds
		return moduleState{missing: errors.New("it needs delta xDS, but the sidecar's bootstrap has --api sotw")}
	}
	return moduleState{step: moduleUnknown}
}

// takeModuleReply applies the parts of a cluster request that concern the module, and removes them from the request.
func (st *stream) takeModuleReply(req *discovery.DeltaDiscoveryRequest) {
	st.mu.Lock()
	defer st.mu.Unlock()
	m := &st.module
	switch {
	case m.step == moduleUnknown:
		marker := st.view.Module.Offer.Marker
		held := req.GetInitialResourceVersions()
		m.step = moduleDecided
		if held[marker.Name] == marker.Version {
			delete(held, marker.Name)
		} else if len(held) > 0 || st.reconnected {
			m.missing = errStartedWithoutModule
		} else {
			m.step = moduleOfferDue
		}
	case m.step == moduleOffered && req.GetResponseNonce() == moduleNonce:
		m.step = moduleDecided
		if detail := req.GetErrorDetail(); detail != nil {
			m.missing = fmt.Errorf("its Envoy rejected the module: %s", format.Truncate(detail.GetMessage(), maxErrorText))
		}
		// Each of Envoy's threads keeps a copy of the loader.
		put(&st.types[xds.Cluster].notFound, st.view.Module.Offer.Loader.Name, struct{}{})
		req.ResponseNonce, req.ErrorDetail = "", nil
	}
}

// nextModuleResponse returns the offer if it is due. st.mu must be held.
func (st *stream) nextModuleResponse() (table.Response, bool) {
	if st.module.step != moduleOfferDue {
		return table.Response{}, false
	}
	st.module.step = moduleOffered
	offer := st.view.Module.Offer
	return table.Response{
		Type:      xds.Cluster,
		Nonce:     moduleNonce,
		Resources: mem.BufferSlice{mem.SliceBuffer(offer.Loader.Delta), mem.SliceBuffer(offer.Marker.Delta)},
	}, true
}

// waitsForModule reports whether the resources of a type cannot be sent yet. st.mu must be held.
func (st *stream) waitsForModule(t xds.Type) bool {
	return st.module.step != moduleDecided && (t == xds.Cluster || t == xds.Listener)
}
