package resources

import (
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// listenerSet identifies one variant of the sidecar listeners.
type listenerSet struct {
	features   bootstrapversion.Features
	callStats  bool // Envoy supports per-method call metrics
	fewStats   bool // requires callStats; see [Client.FewStats]
	counterLog bool // requires callStats, and excludes fewStats; see [Client.CounterLog]
}

func (l listenerSet) options(onDemand bool, tracing *envoy.Tracing) envoy.ListenerOptions {
	return envoy.ListenerOptions{
		Features:   l.features,
		CallStats:  l.callStats,
		CounterLog: l.counterLog,
		FewStats:   l.fewStats,
		OnDemand:   onDemand,
		Tracing:    tracing,
	}
}

// listenerSets lists all variants.
var listenerSets = func() (sets []listenerSet) {
	for _, f := range bootstrapversion.All() {
		if f.OwnListeners || f.Version == bootstrapversion.Default {
			sets = append(sets, listenerSet{features: f})
		}
		if f.CounterLog {
			sets = append(sets, listenerSet{features: f, callStats: true, counterLog: true})
		}
		if f.ReportsCalls {
			sets = append(sets,
				listenerSet{features: f, callStats: true},
				listenerSet{features: f, callStats: true, fewStats: true})
		}
	}
	return sets
}()

// scope returns this variant's version of a listener scope.
func (l listenerSet) scope(scope xds.Scope) xds.Scope {
	prefix := fmt.Sprintf("listeners/%d", l.features.Version)
	switch {
	case !l.features.OwnListeners:
		return scope
	case l.counterLog:
		prefix += "/counter-log"
	case l.fewStats:
		prefix += "/few-stats"
	case l.callStats:
		prefix += "/calls"
	}
	return xds.Scope(strings.TrimSuffix(prefix+"/"+string(scope), "/"))
}
