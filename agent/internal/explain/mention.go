//go:build linux

package explain

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// phrasef formats a phrase, which mentions whatever its arguments mention. An argument of unknown origin, such as a
// bare string, counts as [quoted]: a forgotten tag can hide too much, but does not reveal a namespace.
func phrasef(format string, args ...any) phrase {
	p := plain(fmt.Sprintf(format, args...))
	for _, arg := range args {
		for kind, value := range mention(arg).tags() {
			p = p.tagged(kind, value)
		}
	}
	return p
}

// commandf is [shell.Command] for phrases. The command mentions whatever its arguments mention.
func commandf(format string, args ...phrase) phrase {
	words := make([]any, len(args))
	for i, arg := range args {
		words[i] = arg.String()
	}
	p := plain(shell.Command(format, words...))
	for _, arg := range args {
		for kind, value := range arg.tags() {
			p = p.tagged(kind, value)
		}
	}
	return p
}

// mention returns a phrase with the tags of an argument of [phrasef].
func mention(arg any) phrase {
	text := fmt.Sprint(arg)
	switch arg := arg.(type) {
	case phrase:
		return arg
	case phraseError:
		return arg.text
	case advice:
		return arg.phrase
	case nodecache.Name, *nodecache.Pod, *nodecache.KubeService, *kube.Record:
		return qualified(text)
	case nodecache.Workload:
		return about(arg.Namespace, text)
	case netip.Addr, netip.AddrPort:
		return relayed(text)
	}
	if v := reflect.ValueOf(arg); v.CanInt() || v.CanUint() || v.CanFloat() { // includes durations and enums
		return plain(text)
	}
	return quoted(text)
}

// about returns text that describes objects of one namespace.
func about(namespace, text string) phrase { return plain(text).tagged(tagNamespace, namespace) }

// relayed returns an address, a host name, or a reason from another component of the agent. It mentions the objects
// that it identifies by NAMESPACE/NAME, DNS name, IP address or owner key. Its other words mention nothing.
func relayed[S ~string](text S) phrase { return plain(text).tagged(tagRelayed, string(text)) }

// quoted returns text from outside the agent, such as a server's message. Any of its words may be a namespace.
func quoted(text string) phrase { return plain(text).quoting(text) }

// quoting records that p contains [quoted] text.
func (p phrase) quoting(text string) phrase { return p.tagged(tagQuoted, text) }

// namespaceName returns the name of a namespace, or a wildcard of an export.
func namespaceName(name string) phrase {
	if name == nodecache.ExportAll || name == nodecache.ExportNone {
		return plain(name)
	}
	return about(name, name)
}

// qualified returns a name of the form NAMESPACE/NAME.
func qualified(name string) phrase {
	namespace, _, _ := strings.Cut(name, "/")
	return about(namespace, name)
}

func ownerName(o *nodecache.Owner) phrase { return about(o.Workload.Namespace, o.Name) }

// ownerKey returns the key of o or of another revision of its workload.
func ownerKey(o *nodecache.Owner, key nodecache.OwnerKey) phrase {
	return about(o.Workload.Namespace, key.String())
}

func dependencyName(d nodecache.Dependency) phrase {
	return plain(d.String()).tagged(tagRelayed, d.Authority)
}

func resolutionName(to *resources.Resolution) phrase {
	podNamespace, _, _ := strings.Cut(to.Pod, "/")
	return about(to.Service.Namespace, to.String()).tagged(tagNamespace, podNamespace)
}

func describeEndpoint(ep *resources.EndpointView) phrase {
	namespace, _, _ := strings.Cut(ep.Pod, "/")
	return about(namespace, ep.String()).tagged(tagRelayed, ep.Address)
}

// clusterName returns the label of a client's cluster or other xDS resource.
func clusterName(name string) phrase {
	label := resources.ClusterLabel(name)
	switch ref := clustername.Parse(name); ref.Kind {
	case clustername.ByName: // in the client's own namespace
		return plain(label).tagged(tagRelayed, ref.GRPC)
	case clustername.Authority, clustername.Undiscovered:
		return plain(label).tagged(tagRelayed, ref.Authority)
	case clustername.Redirected, clustername.Tunnel, clustername.RawTunnel, clustername.Passthrough:
		return plain(label)
	case clustername.RouteBackend, clustername.Mirror:
		return about(ref.Service.Namespace, label)
	}
	return relayed(label)
}

// phraseError is an error that can be redacted by its tags.
type phraseError struct{ text phrase }

func (e phraseError) Error() string { return e.text.String() }

func errorf(format string, args ...any) error { return phraseError{phrasef(format, args...)} }
