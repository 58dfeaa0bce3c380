package authz

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	// MaxDays is for how many days before today agents keep calls.
	MaxDays = 35
)

// Report says which calls the sidecars of a namespace received by TLS, and what policies say of them.
type Report struct {
	Namespace string       `json:"namespace"`
	Policies  []PolicyView `json:"policies"`
	Workloads []Workload   `json:"workloads"`
	Rows      []Row        `json:"rows"`
	// Unanswered are the nodes whose agents did not answer.
	Unanswered []string `json:"unanswered"`
}

// PolicyView is a policy without its rules.
type PolicyView struct {
	Name    string   `json:"name"`
	Version string   `json:"version"` // its resourceVersion
	Mode    string   `json:"mode"`
	Targets []Target `json:"targets"`
	Error   string   `json:"error,omitempty"` // why it cannot be read
}

// Workload is a workload that has pods, or had some with TLS.
type Workload struct {
	Name           string   `json:"name"` // KIND/NAME
	Pods           int      `json:"pods"` // in the whole cluster
	TLS            int      `json:"tls"`  // pods with TLS
	Strict         int      `json:"strict"`
	PlaintextPorts []uint16 `json:"plaintext_ports,omitempty"`
	// Reporting is the number of pods whose authenticated sidecars report to the agents that answered.
	Reporting int `json:"reporting"`
	// Since is when a sidecar with TLS first reported; zero if none has.
	Since time.Time `json:"since,omitzero"`
	// Incomplete is set if a sidecar or an agent had no room for some calls.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Row counts the calls of one caller to one method.
type Row struct {
	Workload string        `json:"workload"` // that was called, as KIND/NAME
	Caller   mtls.Identity `json:"caller"`   // zero: of a namespace that the user may not see
	Method   string        `json:"method"`   // package.Service/Method, callstats.MethodHTTP or callstats.MethodOther
	Counts
	// Exists is set if a server has answered such a call, or reflection lists the method.
	Exists bool `json:"exists"`
	// Permitted is set if such a call passes once the present policies are all enforced.
	Permitted bool   `json:"permitted"`
	Last      string `json:"last"` // the day of the last call in UTC, as 2026-11-03
}

// Counts are the calls that have ended, by their [Result].
type Counts struct {
	Allowed       uint64 `json:"allowed,omitempty"`
	Refused       uint64 `json:"refused,omitempty"`
	ShadowRefused uint64 `json:"shadow_refused,omitempty"`
	// Open is set if a stream was seen before its end.
	Open bool `json:"open,omitempty"`
}

// Add adds other calls.
func (c *Counts) Add(o Counts) {
	*c = Counts{c.Allowed + o.Allowed, c.Refused + o.Refused, c.ShadowRefused + o.ShadowRefused, c.Open || o.Open}
}

// Passed reports whether a call has reached the server.
func (c *Counts) Passed() bool { return c.Allowed+c.ShadowRefused > 0 || c.Open }

// IsHidden reports whether the user may not see the caller.
func (r *Row) IsHidden() bool { return r.Caller == mtls.Identity{} }

// PoliciesOf returns the policies in a mode that target a workload (KIND/NAME).
func (r *Report) PoliciesOf(workload, mode string) (names []string) {
	for _, p := range r.Policies {
		if p.Mode == mode && slices.ContainsFunc(p.Targets, func(t Target) bool { return t.Matches(workload) }) {
			names = append(names, p.Name)
		}
	}
	return names
}

// Compact sorts workloads and rows, and merges those that several agents have reported.
func (r *Report) Compact() {
	r.Workloads = merge(r.Workloads, func(a, b Workload) int { return cmp.Compare(a.Name, b.Name) }, func(w *Workload, o Workload) {
		w.Reporting += o.Reporting
		w.Incomplete = w.Incomplete || o.Incomplete
		if w.Since.IsZero() || !o.Since.IsZero() && o.Since.Before(w.Since) {
			w.Since = o.Since
		}
	})
	r.Rows = merge(r.Rows, compareRows, func(row *Row, o Row) {
		row.Add(o.Counts)
		row.Exists, row.Permitted, row.Last = row.Exists || o.Exists, row.Permitted && o.Permitted, max(row.Last, o.Last)
	})
}

func compareRows(a, b Row) int {
	return cmp.Or(cmp.Compare(a.Workload, b.Workload), cmp.Compare(a.Caller.Namespace, b.Caller.Namespace),
		cmp.Compare(a.Caller.Workload, b.Caller.Workload), cmp.Compare(a.Caller.ServiceAccount, b.Caller.ServiceAccount),
		cmp.Compare(a.Method, b.Method))
}

// merge sorts the items, and adds each to the first one that is equal.
func merge[T any](items []T, compare func(a, b T) int, add func(*T, T)) []T {
	slices.SortStableFunc(items, compare)
	merged := []T{}
	for _, item := range items {
		if last := len(merged) - 1; last >= 0 && compare(merged[last], item) == 0 {
			add(&merged[last], item)
		} else {
			merged = append(merged, item)
		}
	}
	return merged
}
