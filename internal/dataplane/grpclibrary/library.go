// Package grpclibrary identifies the gRPC library of a proxyless client by its user agent, and lists what each library
// needs from the agent.
package grpclibrary

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// Library describes a gRPC implementation. The zero value is an unknown one, which needs nothing special.
type Library struct {
	Name string
	// Oldest is the oldest supported release. The proxyless tests run it.
	Oldest string
	// LeastRequestSince is the first supported release that enables least request by default. It is empty if there is
	// none, and the library then uses round robin.
	LeastRequestSince string

	// NeedsSingleChanges is set if a response may change only one cluster or assignment. grpc-js reconfigures all
	// clusters after each resource, but builds their hash rings later. If the second resource removes a pod or a ring in
	// between, an uncaught exception ends the process.
	NeedsSingleChanges bool
	// NeedsOverlap is set if each assignment must share a locality with the previous one in its first priority. Otherwise
	// the library retires that priority with a timer of 15 minutes, which keeps the process running.
	NeedsOverlap bool

	// MinReportInterval is the shortest interval of load reports that the library may be asked for.
	MinReportInterval time.Duration
	// KeepsFirstInterval is set if the library reads only the first response on a load report stream. The agent then
	// ends the stream to change the interval, which loses one report.
	KeepsFirstInterval bool
	// KeepsReportStream is set if the library leaves its load report stream open after its last channel has closed. The
	// stream keeps the process running, so the agent must end it.
	KeepsReportStream bool

	// userAgent is a prefix of the node's user agent name.
	userAgent string
	// oldestReported is the version that Oldest has in the user agent, if the two differ.
	oldestReported string
}

// All lists the supported libraries. It must not be modified.
var All = []Library{
	{
		Name:               "grpc-go",
		userAgent:          "gRPC Go",
		Oldest:             "1.68",
		LeastRequestSince:  "1.73",
		KeepsFirstInterval: true,
	},
	{
		Name:              "grpc-java",
		userAgent:         "gRPC Java",
		Oldest:            "1.68",
		LeastRequestSince: "1.68",
	},
	{
		Name:           "gRPC C-core",
		userAgent:      "gRPC C-core",
		Oldest:         "1.68",
		oldestReported: "44.1", // the core has its own numbering, and C++ reports no other
		// This exceeds the second that C-core waits at least, and is no round number.
		MinReportInterval: 1013 * time.Millisecond,
	},
	{
		Name:               "grpc-js-xds",
		userAgent:          "gRPC Node Pure JS",
		Oldest:             "1.13",
		NeedsSingleChanges: true,
		NeedsOverlap:       true,
		KeepsReportStream:  true,
	},
}

// IsProxyless reports whether a client is a gRPC library, known or not. Libraries declare that in their user agent name
// (gRFC A27).
func IsProxyless(node *corev3.Node) bool { return strings.HasPrefix(node.GetUserAgentName(), "gRPC") }

// Of returns a client's library. node may be nil.
func Of(node *corev3.Node) Library {
	for _, library := range All {
		if strings.HasPrefix(node.GetUserAgentName(), library.userAgent) {
			return library
		}
	}
	return Library{}
}

// HasLeastRequest reports whether a client is known to implement least request.
func HasLeastRequest(node *corev3.Node) bool {
	own, isReported := parseVersion(node.GetUserAgentVersion())
	first, exists := parseVersion(Of(node).LeastRequestSince)
	return isReported && exists && !own.isBefore(first)
}

// Warning returns a message if a client is known to be older than the oldest supported release, and otherwise "".
func Warning(node *corev3.Node) string {
	library := Of(node)
	oldest, isKnown := parseVersion(library.Oldest)
	numbering := ""
	if library.oldestReported != "" {
		oldest, isKnown = parseVersion(library.oldestReported)
		numbering = "with core version "
	}
	own, isReported := parseVersion(node.GetUserAgentVersion())
	if !isKnown || !isReported || !own.isBefore(oldest) {
		return ""
	}
	return fmt.Sprintf("%s %s%s is older than the oldest supported version; upgrade to %s or later",
		library.Name, numbering, own, library.Oldest)
}

// version is a release, without its patch number.
type version struct{ major, minor int }

var versionPattern = regexp.MustCompile(`\b(\d{1,6})\.(\d{1,6})\b`)

// parseVersion returns the first version in a text such as "1.68.1" or "C-core 44.1.0 Python 1.68.1".
func parseVersion(text string) (v version, ok bool) {
	const maxText = 100 // the client chooses the text
	match := versionPattern.FindStringSubmatch(text[:min(len(text), maxText)])
	if match == nil {
		return version{}, false
	}
	v.major, _ = strconv.Atoi(match[1]) // the pattern admits only small numbers
	v.minor, _ = strconv.Atoi(match[2])
	return v, true
}

func (v version) isBefore(other version) bool {
	if v.major != other.major {
		return v.major < other.major
	}
	return v.minor < other.minor
}

func (v version) String() string { return fmt.Sprintf("%d.%d", v.major, v.minor) }
