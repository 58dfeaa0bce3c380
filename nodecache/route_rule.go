package nodecache

import (
	"time"
)

// RouteRule is a rule of a [Route].
type RouteRule struct {
	Name string
	// Matches is never empty. A rule without matches gets the API's default, the path prefix /.
	Matches  []RouteMatch
	Filters  []RouteFilter
	Backends []RouteBackend
	// Mirrors receive copies of calls, and their responses are ignored. A mirror's Weight is the number of copies per
	// million calls.
	Mirrors []RouteBackend
	// Timeout and BackendTimeout are timeouts.request and timeouts.backendRequest. A negative value means unset, and 0
	// disables the timeout.
	Timeout, BackendTimeout time.Duration
	// Retry is nil if the rule has none.
	Retry *RouteRetry
	// Session is nil if the rule has no session persistence.
	Session *RouteSession
	// Refused is the reason for the Accepted condition, such as UnsupportedValue, if the rule cannot be served. It is
	// empty otherwise. A refused rule keeps its matches and fails their calls, so that they cannot bypass a filter.
	// Detail is a human-readable explanation.
	Refused, Detail string
	// Ignored describes the invalid or unsupported parts that the rule is safely served without, one line each.
	Ignored []string
}

// MatchType specifies how a value is compared.
type MatchType uint8

// Match types. MatchPrefix applies only to paths, and compares whole path elements.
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
	// Service and Method match anything if empty. They are always empty in an HTTPRoute.
	Service, Method string
	MethodType      MatchType
	Headers         []ValueMatch
	Query           []ValueMatch
	// Impossible is set if no call can meet a condition, such as a header name with a space. The match is then omitted.
	Impossible bool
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
	// Weight is the backend's share of calls, relative to the rule's other backends. Zero means no calls.
	Weight  uint32
	Filters []RouteFilter
	// Granted is set if the Service is in the route's namespace, or if a ReferenceGrant permits
	// the reference. Mesh routes can refer to other namespaces without a grant (GEP-1294).
	Granted bool
	// Refused is the reason for the ResolvedRefs condition (InvalidKind, RefNotPermitted) if the reference cannot be
	// resolved, and is empty otherwise. Calls assigned to a refused backend fail. If the cause is one of the backend's
	// filters, Detail describes it.
	Refused, Detail string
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

// RouteFilter is a filter of a rule or backend. Fields that do not apply to its Type are zero.
type RouteFilter struct {
	Type FilterType
	// Set, Add and Remove apply to header filters.
	Set, Add []Header
	Remove   []string
	// The following fields apply to redirects and rewrites. Port and Status are 0 if unset.
	Scheme, Hostname string
	Port             uint16
	Status           int
	// ReplacePath is the new path (PathFull) or the new prefix (PathPrefix).
	PathOp      PathOp
	ReplacePath string
	// CORS is set for a filter of type FilterCORS.
	CORS *CORS
}

// CORS is a cross-origin resource sharing policy.
type CORS struct {
	// Origins have the form SCHEME://HOST[:PORT], with the scheme's default port omitted. The host may be * or start
	// with a * that matches any labels. A single * matches every origin.
	Origins     []string
	Credentials bool
	// Methods, Headers and ExposedHeaders may be a single *, which matches everything.
	Methods, Headers, ExposedHeaders []string
	// MaxAge is how long browsers may cache a preflight response.
	MaxAge time.Duration
}

// Header is a header that a filter writes.
type Header struct{ Name, Value string }

// PathOp specifies how a filter modifies the path.
type PathOp uint8

// Path operations.
const (
	PathKeep PathOp = iota
	PathFull
	PathPrefix
)

// RouteRetry is the retry policy of a rule (GEP-1731).
type RouteRetry struct {
	Codes    []int // HTTP status codes
	Attempts int   // retries after the first attempt; 0 disables all retries
	Backoff  time.Duration
}

// RouteSession configures a rule's session persistence (GEP-1619), which sends all calls of a session to one endpoint.
type RouteSession struct {
	// Name is the name of the session cookie or header. If empty, it is derived from the route's name.
	Name string
	// Header is set if the session is identified by a header, in both requests and responses, instead of a cookie.
	Header bool
	TTL    time.Duration // cookie lifetime; 0 means a session cookie
	Path   string        // the cookie's Path attribute; empty means "/"
}
