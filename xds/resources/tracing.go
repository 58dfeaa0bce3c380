package resources

import (
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// CheckSampleRate returns an error that describes the format if [Options.TracingSampleRate] is invalid.
func CheckSampleRate(text string) error {
	_, err := envoy.ParseSampleRate(text)
	return err
}

// NamesSpans reports whether a client's listeners must pass through [Client.NameSpans].
func (c *Compiler) NamesSpans(client *Client) bool {
	return c.tracing != nil && client.isEnvoy
}

// NameSpans returns a copy of a listener whose spans have the given OpenTelemetry service name, and the client's
// namespace and pod.
func (c *Client) NameSpans(listener *xds.Resource, service string) (*xds.Resource, error) {
	l := &listenerv3.Listener{}
	if err := listener.Body.UnmarshalTo(l); err != nil {
		return nil, err
	}
	if err := envoy.NameSpans(l, service, c.Namespace, c.Pod); err != nil {
		return nil, err
	}
	return xds.NewResource(listener.ID, l)
}
