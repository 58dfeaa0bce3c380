//go:build linux

package explain

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/attempts"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Cause is what "explain call" knows about calls that no sidecar reports. The zero value means that it knows nothing.
type Cause struct {
	// Text and Advice mention only the caller's namespace. Foreign and ForeignAdvice replace them otherwise.
	Text, Advice           string
	Foreign, ForeignAdvice string
	// HasEndpoints is set if the destination has endpoints, and they fail.
	HasEndpoints bool
}

// IsKnown reports whether there is a cause.
func (c Cause) IsKnown() bool { return c.Text != "" || c.Foreign != "" }

// AddTo returns a problem of a caller in the namespace with the cause. Whatever can reveal one namespace to another goes
// where [diagnosis.Restrict] removes it.
func (c Cause) AddTo(p diagnosis.Problem, namespace string) diagnosis.Problem {
	isForeignService := p.Service != "" && !strings.HasPrefix(p.Service, namespace+"/")
	switch {
	case isForeignService:
		return p.Quoting(cmp.Or(c.Text, c.Foreign)).Advising(cmp.Or(c.Advice, c.ForeignAdvice))
	case c.Text != "":
		p.Detail += ": " + c.Text
	}
	p = p.Quoting(c.Foreign).Advising(c.Advice)
	if c.ForeignAdvice != "" {
		p = p.Quoting(strings.TrimPrefix(p.Quote+"; "+c.ForeignAdvice, "; "))
	}
	return p
}

// newCause sorts a problem's texts by whether the caller's namespace may see them.
func (c *call) newCause(p problem) (cause Cause) {
	if p.cause == "" {
		return Cause{}
	}
	r := c.newRestriction(c.namespace)
	if r.hides(p.cause) {
		cause.Foreign = p.cause.String()
	} else {
		cause.Text = p.cause.String()
	}
	switch {
	case p.advice.isOptional:
	case r.hides(p.advice.phrase):
		cause.ForeignAdvice = p.advice.String()
	default:
		cause.Advice = p.advice.String()
	}
	cause.HasEndpoints = len(c.Endpoints) > 0
	return cause
}

// newCall returns the state for a call whose method is unknown. from is "namespace/name".
func (q *query) newCall(from, authority string) *call {
	namespace, name, _ := strings.Cut(from, "/")
	return &call{
		query:     q,
		Call:      &Call{From: from, Authority: authority},
		namespace: namespace,
		caller:    q.Store.Pod(namespace, name),
	}
}

// authorityOf returns the name of the Service at an address, or else the address.
func (e *Explainer) authorityOf(to netip.AddrPort) string {
	if s, ok := e.Directory.ServiceAt(to.Addr()); ok {
		return phrasef("%s.%s:%d", plain(s.Name), plain(s.Namespace), to.Port()).String()
	}
	return to.String()
}

// forAnyProtocol returns the endpoints, and no longer excludes those without gRPC services.
func forAnyProtocol(members []resources.TargetEndpointView) []resources.TargetEndpointView {
	members = slices.Clone(members)
	for i := range members {
		if members[i].Absent == resources.LacksService {
			members[i].Absent = ""
		}
	}
	return members
}

// ReadyEndpoints returns the sorted endpoints that a namespace's connections to an address can reach.
func (e *Explainer) ReadyEndpoints(namespace string, dialed netip.AddrPort) (addresses []string) {
	for _, m := range forAnyProtocol(e.resolve(namespace, e.authorityOf(dialed), "").Members) {
		if m.Absent == "" {
			addresses = append(addresses, m.Address)
		}
	}
	slices.Sort(addresses)
	return addresses
}

// ConnectionCause returns why the connections of a pod ("namespace/name") fail.
func (e *Explainer) ConnectionCause(ctx context.Context, from string, f *attempts.Failure) Cause {
	c := e.newQuery(ctx).newCall(from, e.authorityOf(f.Dialed))
	c.findClients()
	c.isDirect = true
	conn := c.resolveConnection()
	if conn.to.Reason != "" {
		p, _ := c.explainUnresolved(&conn.to)
		return c.newCause(p)
	}
	if conn.isTunneled {
		c.tls = c.Publisher.TLSCallers()[from]
	}
	c.setService(&conn.to)
	to := c.addTarget(resolutionName(&conn.to), conn.to.Service, "", forAnyProtocol(conn.to.Members))
	if len(to.endpoints) == 0 {
		return c.newCause(to.noPod)
	}
	if !f.Reason.IsAfterConnecting() || conn.isTunneled {
		if r := c.reach(to); r.code != codeOK {
			return c.newCause(r.problem)
		}
	}
	for i := range to.endpoints {
		var p problem
		switch ep := &to.endpoints[i]; {
		case !f.Reason.IsAfterConnecting():
			p = c.checkDeclaredPort(ep)
		case f.UsesTLS:
			p = c.explainUnexpectedTLS(ep)
		default:
			p = c.explainProtocolAt(ep)
		}
		if p.cause != "" {
			return c.newCause(p)
		}
	}
	return Cause{}
}

// explainProtocolAt is [Explainer.explainOtherProtocol] for an endpoint.
func (c *call) explainProtocolAt(ep *resources.EndpointView) problem {
	to, err := netip.ParseAddrPort(ep.Address)
	if r := c.podOfEndpoint(ep); err == nil && r != nil {
		return c.explainOtherProtocol(r, to.Port())
	}
	return problem{}
}

// explainUnexpectedTLS returns a problem if an endpoint is known to serve plaintext gRPC.
func (c *call) explainUnexpectedTLS(ep *resources.EndpointView) problem {
	to, err := netip.ParseAddrPort(ep.Address)
	r := c.podOfEndpoint(ep)
	if err != nil || r == nil {
		return problem{}
	}
	if info, _ := c.portInfo(r, to.Port()); !info.State.IsGRPC() {
		return problem{}
	}
	return problem{
		phrasef("the client uses TLS, but port %d of pod %s serves plaintext gRPC", to.Port(), r),
		do("use plaintext credentials in the client, or make the server listen with TLS"),
	}
}

// serviceName returns NAMESPACE/NAME, or "" for the zero value.
func serviceName(name nodecache.Name) string {
	if name == (nodecache.Name{}) {
		return ""
	}
	return name.String()
}
