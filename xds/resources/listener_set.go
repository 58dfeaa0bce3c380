package resources

import (
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// listenerSet identifies one variant of the sidecar listeners.
type listenerSet struct {
	callStats  bool // Envoy supports per-method call metrics
	fewStats   bool // requires callStats; see [Client.FewStats]
	counterLog bool // requires callStats, and excludes fewStats; see [Client.CounterLog]
}

func (l listenerSet) options(onDemand bool, tracing *envoy.Tracing) envoy.ListenerOptions {
	return envoy.ListenerOptions{
		CallStats:  l.callStats,
		CounterLog: l.counterLog,
		FewStats:   l.fewStats,
		OnDemand:   onDemand,
		Tracing:    tracing,
	}
}

// listenerSets lists all variants.
var listenerSets = []listenerSet{
	{},
	{callStats: true},
	{callStats: true, fewStats: true},
	{callStats: true, counterLog: true},
}

// scope returns this variant's version of a listener scope.
func (l listenerSet) scope(scope xds.Scope) xds.Scope {
	prefix := "listeners"
	switch {
	case l.counterLog:
		prefix += "/counter-log"
	case l.fewStats:
		prefix += "/few-stats"
	case l.callStats:
		prefix += "/calls"
	}
	return xds.Scope(strings.TrimSuffix(prefix+"/"+string(scope), "/"))
}

// listenerSettings returns the [xds.KeepRule.Settings] of an outbound listener. series is 0 unless the listener is for
// redirected connections. The collector's address is not among them, because it belongs to a cluster.
//
// A kept listener depends on the names of route tables and clusters, the header [RedirectHeader], the log tags and the
// runtime keys. A change to one of these needs a change to this text, which replaces the listeners of running sidecars.
func (c *Compiler) listenerSettings(port uint16, series uint32) string {
	tracing := "off"
	if c.tracing != nil {
		tracing = fmt.Sprint(c.tracing.Rate())
	}
	return fmt.Sprintf("port=%d series=%08x tracing=%s", port, series, tracing)
}
