package nodecache

import (
	"time"
)

// RouteRule is a rule of a [Route].
type RouteRule struct {
	Name string
	// Matches is never empty: a rule without matches has the default of the API, the path
	// prefix /.
	Matches  []RouteMatch
	Filters  []RouteFilter
	Backends []RouteBackend
	// Mirrors get copies of the calls, whose answers are ignored. The Weight of a mirror is the
	// number of copies of a million calls.
	Mirrors []RouteBackend
	// Timeout and BackendTimeout are timeouts.request and timeouts.backendRequest. They are
	// negative if the rule has none, and 0 if it turns timeouts off.
	Timeout, BackendTimeout time.Duration
	// Retry is nil if the rule has none.
	Retry *RouteRetry
	// Session is nil if the rule has no session persistence.
	Session *RouteSession
	// Refused is the reason of the condition Accepted if the rule cannot be served, as
	// UnsupportedValue; empty if it can. A refused rule matches nothing. Detail explains the
	// reason in words.
	Refused, Detail string
}

// MatchType says how a value is compared.
type MatchType uint8

// The types of matches. MatchPrefix compares the elements of a path, and no other values.
const (
	MatchExact MatchType = iota
	MatchPrefix
	MatchRegex
)

// RouteMatch is a match of a [RouteRule]. All of its fields must match.
type RouteMatch struct {
	// Path is empty in a GRPCRoute.
	Path     string
	PathType MatchType
	Verb     string // HTTP method; empty for any
	// Service and Method are empty for any, and in an HTTPRoute.
	Service, Method string
	MethodType      MatchType
	Headers         []ValueMatch
	Query           []ValueMatch
}

// ValueMatch compares the value of a header or query parameter.
type ValueMatch struct {
	Name, Value string
	Type        MatchType
}

// RouteBackend is a backendRef of a rule.
type RouteBackend struct {
	Service Name
	Port    uint16
	// Weight is the backend's share of the sum over the rule; 0 for no calls.
	Weight  uint32
	Filters []RouteFilter
	// Granted is set if the Service is in the route's namespace, or if a ReferenceGrant permits
	// the reference. Mesh routes can refer to other namespaces without a grant (GEP-1294).
	Granted bool
	// Refused is the reason of the condition ResolvedRefs if the reference cannot be followed
	// (InvalidKind, RefNotPermitted); empty if it can. The backend's share of the calls fails.
	Refused string
}

// FilterType is the type of a [RouteFilter].
type FilterType uint8

// The supported filters.
const (
	FilterRequestHeaders FilterType = iota
	FilterResponseHeaders
	FilterRedirect
	FilterRewrite
	FilterCORS
)

// RouteFilter is a filter of a rule or backend. Fields of other types are zero.
type RouteFilter struct {
	Type FilterType
	// Set, Add and Remove are those of the header filters.
	Set, Add []Header
	Remove   []string
	// The next fields are those of redirects and rewrites. Port and Status are 0 if the filter
	// has none.
	Scheme, Hostname string
	Port             uint16
	Status           int
	// ReplacePath is the new path (PathFull) or the new prefix (PathPrefix).
	PathOp      PathOp
	ReplacePath string
	// CORS is set for a filter of type FilterCORS.
	CORS *CORS
}

// CORS says which web pages may read the answers to their requests.
type CORS struct {
	// Origins are SCHEME://HOST[:PORT], without the port if it is the usual one of the scheme. The
	// host can be a *, or begin with one for any labels. A * alone is every origin.
	Origins     []string
	Credentials bool
	// Methods, Headers and ExposedHeaders can be a * alone, for all.
	Methods, Headers, ExposedHeaders []string
	// MaxAge is how long browsers keep the answer to a preflight request.
	MaxAge time.Duration
}

// Header is a header that a filter writes.
type Header struct{ Name, Value string }

// PathOp is what a filter does to the path.
type PathOp uint8

// What a filter does to the path.
const (
	PathKeep PathOp = iota
	PathFull
	PathPrefix
)

// RouteRetry is the retry policy of a rule (GEP-1731).
type RouteRetry struct {
	Codes    []int // HTTP status codes
	Attempts int   // 0 if the rule has none
	Backoff  time.Duration
}

// RouteSession is the session persistence of a rule (GEP-1619): the calls of a session go to one
// endpoint.
type RouteSession struct {
	// Name is that of the cookie or header that names the session; empty for one made of the
	// route's name.
	Name string
	// Header is set if a header names the session, in requests as in responses.
	Header bool
	TTL    time.Duration // of the cookie; 0 if it ends with the client
}
