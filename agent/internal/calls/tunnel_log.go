package calls

import accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

// addOpenTunnels passes the entries of an authenticated sidecar's tunnel log to Options.OpenTunnels. Entries that arrive
// before the authentication are dropped, because the sidecar repeats them.
func (r *Receiver) addOpenTunnels(st *stream, entries []*accesslog.HTTPAccessLogEntry) {
	r.updateCaller(st, false)
	if c := st.caller; c != nil && c.Authenticated && c.TLSPod != nil && r.o.OpenTunnels != nil {
		r.o.OpenTunnels(c.TLSPod.UID, entries)
	}
}
