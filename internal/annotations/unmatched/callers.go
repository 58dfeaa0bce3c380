package unmatched

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Source is where a set of service accounts comes from, which decides what the absence of an account proves.
type Source int

// The sources of service accounts.
const (
	Manifests Source = iota // the workloads in some files; most callers are defined elsewhere
	Pods                    // the current pods with mTLS
	Cluster                 // the ServiceAccount objects
)

var absentFrom = map[Source]string{
	Manifests: "no workload in these manifests has that service account",
	Pods:      "no current pod with mTLS has that service account",
	Cluster:   "no such service account exists",
}

// Accounts is a set of service accounts.
type Accounts struct {
	source     Source
	names      map[string][]string // by namespace, sorted
	byWorkload map[nodecache.Name]string
}

// NewAccounts returns an empty set.
func NewAccounts(source Source) *Accounts {
	return &Accounts{source: source, names: map[string][]string{}, byWorkload: map[nodecache.Name]string{}}
}

// Add adds a service account, with the name of a workload that uses it, which may be empty.
func (a *Accounts) Add(namespace, account, workload string) {
	if i, found := slices.BinarySearch(a.names[namespace], account); !found {
		a.names[namespace] = slices.Insert(a.names[namespace], i, account)
	}
	a.byWorkload[nodecache.Name{Namespace: namespace, Name: workload}] = account
}

// Callers returns a message for each caller in the rate limits that matches none of the accounts. home is the namespace
// of the pod with the limits. With [Manifests], it reports only callers for which it has a correction.
func (a *Accounts) Callers(home string, limits ...nodecache.RateLimit) (messages []string) {
	for _, l := range limits {
		namespace, name, isNamed := strings.Cut(l.Caller, "/")
		if !isNamed || a.has(namespace, name) {
			continue
		}
		why := absentFrom[a.source]
		if meant := a.correct(home, namespace, name); meant != "" {
			why += "; did you mean " + strings.TrimPrefix(meant, "/") + "?"
		} else if a.source == Manifests {
			continue
		}
		messages = appendMessage(messages, annotations.RateLimits, "the caller "+strings.TrimPrefix(l.Caller, "/"), why)
	}
	return messages
}

func (a *Accounts) has(namespace, name string) bool {
	return name == "*" && len(a.names[namespace]) > 0 || slices.Contains(a.names[namespace], name)
}

// kinds are the prefixes of kubectl's KIND/NAME, which a rate limit reads as a namespace.
var kinds = []string{
	"sa", "serviceaccount", "deploy", "deployment", "sts", "statefulset", "ds", "daemonset", "job", "cronjob", "pod",
	"svc", "service",
}

// correct returns the caller that was most likely meant, or "".
func (a *Accounts) correct(home, namespace, name string) string {
	if meant := a.closestIn(namespace, name); meant != "" {
		return meant
	}
	switch labels := strings.Split(name, "."); {
	case slices.Contains([]string{"all", "any", "everyone"}, name):
		return strings.TrimPrefix(namespace+"/*", home+"/")
	case namespace == home && len(labels) > 1 && (a.has(labels[1], "*") || slices.Contains(labels, "svc")): // a DNS name
		return labels[1] + "/" + labels[0]
	case a.has(namespace, "*"):
	case namespace == "ns" || namespace == "namespace":
		return name + "/*"
	case slices.Contains(kinds, namespace):
		return cmp.Or(a.closestIn(home, name), home+"/"+name)
	}
	if a.source == Manifests {
		return ""
	}
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(a.names)), func(other string) bool { return !a.has(other, name) })
	switch similar := suggest.Closest(namespace, others); {
	case similar != "":
		return similar + "/" + name
	case len(others) == 1 && name != "*":
		return others[0] + "/" + name
	case namespace == home && a.has(name, "*"):
		return name + "/*"
	}
	return ""
}

// closestIn returns the account of a namespace that has the name, belongs to a workload with the name, or is similar.
func (a *Accounts) closestIn(namespace, name string) string {
	if !a.has(namespace, name) {
		similar := suggest.Closest(name, a.names[namespace])
		if a.source == Manifests && strings.HasPrefix(similar, name) { // cart may well call cart-api
			similar = ""
		}
		name = cmp.Or(a.byWorkload[nodecache.Name{Namespace: namespace, Name: name}], similar)
	}
	if name == "" {
		return ""
	}
	return namespace + "/" + name
}
