package clustername

import (
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Parse returns the parts of a cluster's name. An invalid name has the kind [Other].
func Parse(name string) Ref {
	ref, ok := parse(name)
	if !ok {
		return Ref{Name: name}
	}
	ref.Name = name
	return ref
}

func parse(name string) (Ref, bool) {
	if reason, ok := strings.CutPrefix(name, noEndpointsPrefix); ok { // a namespace cannot contain a colon
		return Ref{Kind: NoEndpoints}, len(reason) <= MaxAuthority
	}
	first, rest, ok := strings.Cut(name, "/")
	if !ok {
		return Ref{}, false
	}
	// A namespace can be named like any prefix, so the rest decides. In every other form, it contains a slash or a
	// colon, or starts with a digit.
	if isCallable(rest) {
		return Ref{Kind: ByName, Namespace: first, GRPC: rest}, first != ""
	}
	switch name[:len(first)+1] {
	case authorityPrefix:
		return parseAuthority(rest)
	case RedirectedPrefix, MemberPrefix:
		address, service, hasService := strings.Cut(rest, "/")
		ref, ok := parseNumber(Redirected, address)
		ref.GRPC = service
		ref.IsMember = first+"/" == MemberPrefix
		return ref, ok && (!hasService || isCallable(service))
	case TunnelPrefix:
		if address, isRaw := strings.CutSuffix(rest, RawSuffix); isRaw {
			return parseNumber(RawTunnel, address)
		}
		return parseNumber(Tunnel, rest)
	case PassthroughPrefix:
		return parseNumber(Passthrough, rest)
	case backendPrefix:
		return parseBackend(RouteBackend, rest)
	case mirrorPrefix:
		if protocol, backend, _ := strings.Cut(rest, "/"); protocol == MirrorHTTP || protocol == MirrorGRPC {
			return parseBackend(Mirror, backend)
		}
	}
	return Ref{}, false
}

func parseAuthority(text string) (Ref, bool) {
	i := strings.LastIndexByte(text, '/')
	if i < 0 {
		return Ref{Kind: Undiscovered, Authority: text}, strings.Contains(text, ":") && len(text) <= MaxAuthority
	}
	ref := Ref{Kind: Authority, Authority: text[:i], GRPC: text[i+1:]}
	return ref, i <= MaxAuthority && (isCallable(ref.GRPC) || ref.GRPC == "" && i > 0)
}

func parseNumber(kind Kind, text string) (Ref, bool) {
	number, err := netip.ParseAddr(text)
	return Ref{Kind: kind, Number: number}, err == nil && number.Is4() && number.IsLoopback()
}

func parseBackend(kind Kind, text string) (Ref, bool) {
	namespace, text, _ := strings.Cut(text, "/")
	name, text, _ := strings.Cut(text, "/")
	digits, service, hasService := strings.Cut(text, "/")
	port, err := strconv.ParseUint(digits, 10, 16)
	ref := Ref{Kind: kind, Service: nodecache.Name{Namespace: namespace, Name: name}, Port: uint16(port), GRPC: service}
	return ref, err == nil && digits[0] != '0' && IsDNSLabel(namespace) && IsDNSLabel(name) &&
		(!hasService || len(service) <= MaxServiceName && IsServiceName(service))
}

// Names that exceed these limits, which derive from DNS, get no cluster.
const (
	MaxServiceName = 255
	MaxAuthority   = 300
)

var (
	dnsLabel    = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
	serviceName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*$`)
)

// IsDNSLabel reports whether text is an RFC 1123 DNS label, like namespace and Service names. A DNS label is also safe
// to embed in a Lua string.
func IsDNSLabel(text string) bool { return dnsLabel.MatchString(text) }

// IsServiceName reports whether name is a valid fully qualified gRPC service name.
func IsServiceName(name string) bool { return serviceName.MatchString(name) }

// isCallable reports whether the route table's Lua code takes text for a gRPC service. Unlike [IsServiceName], it does
// not check what follows a dot.
func isCallable(text string) bool {
	for i, c := range []byte(text) {
		switch {
		case c == '_', 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z':
		case i > 0 && (c == '.' || '0' <= c && c <= '9'):
		default:
			return false
		}
	}
	return text != "" && len(text) <= MaxServiceName
}
