package clustername

import "regexp"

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
