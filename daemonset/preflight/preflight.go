// Package preflight implements fingerpost check, which verifies that a cluster and a machine meet Fingerpost's
// requirements. It runs with the caller's RBAC permissions and changes nothing: admission is tested with dry-run pods.
package preflight

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// State is the result of a check.
type State string

// The states, from best to worst.
const (
	Good    State = "good"
	Note    State = "note"    // something optional is missing; Means describes the effect
	Unknown State = "unknown" // the check could not be completed
	Missing State = "missing" // something required is missing
)

// Finding is the result of one check.
type Finding struct {
	About string `json:"about"`
	State State  `json:"state"`
	Found string `json:"found"`
	// Code and Severity are set if the finding is a problem that other commands also report. A warning has the state
	// [Note].
	Code     string             `json:"code,omitempty"`
	Severity diagnosis.Severity `json:"severity,omitempty"`
	// Means describes the impact and the fix. It is empty if there is neither.
	Means string `json:"means,omitempty"`
	// Command is a shell command that applies the fix, and Inspect is one that shows more about the cause. Each is
	// empty if there is none; see [Shell].
	Command string `json:"command,omitempty"`
	Inspect string `json:"inspect,omitempty"`
	// IsInformational is set for a note that needs no action once Fingerpost is installed.
	IsInformational bool `json:"-"`
}

// IsSummary reports whether the finding is the summary for a cluster without Fingerpost. Its command installs
// Fingerpost.
func (f Finding) IsSummary() bool { return f.About == whatWillWork }

// IsWarning reports whether the finding is a note that needs attention.
func (f Finding) IsWarning() bool { return f.Severity == diagnosis.Warning }

// Title returns the name of the finding's check as tables show it.
func (f Finding) Title() string { return titles.Replace(f.About) }

// titles translates the names of checks for people. The names themselves are released JSON values.
var titles = strings.NewReplacer(
	"TLS between pods", "mTLS",
	"TLS for clients", "xDS over TLS",
	"TLS in namespace", "mTLS in namespace",
	"lean watch", "relayed pod watch",
	"nodes as agents see them", "node reachability",
	"pods that do not start", "failing pods",
	"refusals", "validation",
	"rights of the agents", "agent RBAC",
	"state of the agents", "agent status",
	"variables of the", "environment of the",
	"versions of the agents", "agent versions",
	whatWillWork, "summary",
)

// Report collects findings. The zero value is ready to use. A Report is not safe for concurrent use.
type Report struct {
	// Node is the host name of the machine on which the check ran.
	Node string `json:"node"`
	// Cluster is the address of the API server; empty if no cluster was checked.
	Cluster string `json:"cluster,omitempty"`
	// Namespace limits the findings about workloads and calls to one namespace. Set it before running a check.
	Namespace string    `json:"namespace,omitempty"`
	Findings  []Finding `json:"findings"`
	// Shell configures the commands of the findings. Set it before running a check.
	Shell Shell `json:"-"`
	// AgentTimeout bounds each request to an agent. 0 means 10 seconds.
	AgentTimeout time.Duration `json:"-"`

	namespace string // of the agents; set by Cluster
	// limitedNodes run pods whose rate limits name methods. [Cluster] finds the nodes, and [Agents] queries them.
	limitedNodes []string
}

// Missing returns the number of findings with the state [Missing].
func (r *Report) Missing() int {
	n := 0
	for _, f := range r.Findings {
		if f.State == Missing {
			n++
		}
	}
	return n
}

// whatWillWork names the summary finding for a cluster in which Fingerpost is not installed.
const whatWillWork = "what will work"

// Sorted returns the findings with the most important ones first.
func (r *Report) Sorted() []Finding {
	order := []State{Missing, Note, Unknown, Good}
	rank := func(f Finding) int {
		if f.IsSummary() {
			return 1 // directly after the Missing findings
		}
		if f.IsWarning() {
			return 2 // before the other notes
		}
		return 3 * slices.Index(order, f.State)
	}
	return slices.SortedStableFunc(slices.Values(r.Findings), func(a, b Finding) int { return cmp.Compare(rank(a), rank(b)) })
}

// has reports whether the report contains a finding for the named check.
func (r *Report) has(about string) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.About == about })
}

// add adds a finding. The result is valid until the next finding is added.
func (r *Report) add(about string, state State, found, means string) *Finding {
	r.Findings = append(r.Findings, Finding{About: about, State: state, Found: found, Means: means})
	return &r.Findings[len(r.Findings)-1]
}

// inform adds a note that needs no action. The result is valid until the next finding is added.
func (r *Report) inform(about, found, means string) *Finding {
	f := r.add(about, Note, found, means)
	f.IsInformational = true
	return f
}

// AddProblem adds a problem that the fingerpost command has found, as a finding of the named check.
// It ignores a problem of other namespaces than [Report.Namespace].
func (r *Report) AddProblem(about string, p diagnosis.Problem) {
	if p, matters := r.narrow(p); matters {
		r.addProblem(about, p)
	}
}
