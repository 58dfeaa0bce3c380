package authz

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	// MaxDays is the number of days before today for which agents retain inbound calls.
	MaxDays = 35
)

// RevealMethods tells users how to make sidecars parse gRPC connections to pod IPs instead of tunneling them.
const RevealMethods = "to record the methods, give the server a policy in shadow mode that has a rule with grpc, " +
	"and restart its callers"

// Report lists the mTLS calls that the sidecars of a namespace received, and how the policies evaluate them.
type Report struct {
	Namespace string       `json:"namespace"`
	Policies  []PolicyView `json:"policies"`
	Workloads []Workload   `json:"workloads"`
	Rows      []Row        `json:"rows"`
	// CallerRows has the calls that callers reported; see [Report.IncludeCallers].
	CallerRows []Row `json:"caller_rows,omitempty"`
	// Agents always set Wildcards and Rollouts. Only the CLI of v0.7.0 reads them: without Wildcards it proposes rules
	// that allow all calls by omission, and without Rollouts it warns about targets of the kind [KindRollout].
	Wildcards bool `json:"wildcards,omitempty"`
	Rollouts  bool `json:"rollouts,omitempty"`
	// Unanswered lists the nodes whose agents did not respond.
	Unanswered []string `json:"unanswered"`
}

// PolicyView is a policy without its rules.
type PolicyView struct {
	Name    string   `json:"name"`
	Version string   `json:"version"` // metadata.resourceVersion
	Mode    string   `json:"mode"`
	Targets []Target `json:"targets"`
	Ports   []int32  `json:"ports,omitempty"` // of all rules
	Error   string   `json:"error,omitempty"` // set if the policy is invalid
}

// View returns the policy without its rules.
func (p *Policy) View() PolicyView {
	view := PolicyView{Name: p.Name, Version: p.ResourceVersion, Mode: p.Spec.Mode, Targets: p.Spec.TargetRefs}
	for _, rule := range p.AllRules() {
		view.Ports = append(view.Ports, rule.Ports...)
	}
	view.Ports = slices.Compact(slices.Sorted(slices.Values(view.Ports)))
	if p.Err != nil {
		view.Error = p.Err.Error()
	}
	return view
}

// Workload is a workload that has pods, or that had pods with mTLS.
type Workload struct {
	Name           string   `json:"name"`   // KIND/NAME
	Pods           int      `json:"pods"`   // in the whole cluster
	TLS            int      `json:"tls"`    // number of pods with mTLS
	Strict         int      `json:"strict"` // number of pods that refuse plaintext
	PlaintextPorts []uint16 `json:"plaintext_ports,omitempty"`
	// CalledInPlaintext has the ports on which permissive pods have plaintext callers, sorted.
	CalledInPlaintext []uint16 `json:"called_in_plaintext,omitempty"`
	// Unenforced is the number of strict pods whose agents respond that they do not block plaintext.
	Unenforced int `json:"unenforced,omitempty"`
	// Reporting is the number of pods whose authenticated sidecars report to the agents that responded.
	Reporting int `json:"reporting"`
	// Since is the time of the first report from a sidecar with mTLS, or zero if there was none.
	Since time.Time `json:"since,omitzero"`
	// Incomplete is set if a sidecar or an agent dropped calls because it reached its series limit.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Row counts the calls of one caller to one method, or its tunnels to one port.
type Row struct {
	Workload string        `json:"workload"` // the callee, as KIND/NAME
	Caller   mtls.Identity `json:"caller"`   // zero if the user may not see the caller's namespace
	Method   string        `json:"method"`   // package.Service/Method, callstats.MethodHTTP or callstats.MethodOther
	// Port is set only for tunnels; see [Row.SetTunnel].
	Port uint16 `json:"port,omitempty"`
	// GRPCPort is set if Port speaks gRPC, so the tunnels may have carried calls to any method.
	GRPCPort bool `json:"grpc_port,omitempty"`
	Counts
	// Exists is set if a server has responded to the method, or reflection lists it.
	Exists bool `json:"exists"`
	// Permitted is set if the call would be allowed with all current policies enforced.
	Permitted bool   `json:"permitted"`
	Last      string `json:"last"` // UTC date of the last call, such as 2026-11-03
	// CallerOnly is set if no server reported the calls. The row has no counts, and may lack the service account.
	CallerOnly bool `json:"caller_only,omitempty"`
	// Unevaluated is set, and Permitted is not, if no agent compared the call with the policies.
	Unevaluated bool `json:"unevaluated,omitempty"`
}

// Counts has the number of completed calls for each [Result].
type Counts struct {
	Allowed       uint64 `json:"allowed,omitempty"`
	Refused       uint64 `json:"refused,omitempty"`
	ShadowRefused uint64 `json:"shadow_refused,omitempty"`
	// Open is set if a stream was counted while it was still open.
	Open bool `json:"open,omitempty"`
}

// Add adds the counts of o to c.
func (c *Counts) Add(o Counts) {
	*c = Counts{c.Allowed + o.Allowed, c.Refused + o.Refused, c.ShadowRefused + o.ShadowRefused, c.Open || o.Open}
}

// Passed reports whether any call reached the server.
func (c *Counts) Passed() bool { return c.Allowed+c.ShadowRefused > 0 || c.Open }

// SetTunnel makes the row count the tunnels to a port.
func (r *Row) SetTunnel(port uint16) {
	r.Port, r.Method, r.Exists = port, fmt.Sprint("TCP:", port), false
}

// Call returns one of the row's calls. The port of a request is unknown, and therefore 0.
func (r *Row) Call() Call {
	if r.Method == callstats.MethodHTTP {
		return Call{Caller: r.Caller} // without a path, which no HTTP rule matches
	}
	return Call{
		Caller:   r.Caller,
		Port:     r.Port,
		Method:   http.MethodPost,
		Path:     "/" + r.Method,
		IsGRPC:   true,
		Tunnel:   r.Port != 0,
		GRPCPort: r.GRPCPort,
	}
}

// IsProposable reports whether a rule can name the row's method or port.
func (r *Row) IsProposable() bool { return r.Exists || r.Port != 0 }

// IsHidden reports whether the user may not see the caller.
func (r *Row) IsHidden() bool { return r.Caller == mtls.Identity{} }

// PoliciesOf returns the names of the policies in the given mode that target a workload (KIND/NAME).
func (r *Report) PoliciesOf(workload, mode string) (names []string) {
	for _, p := range r.Policies {
		if p.Mode == mode && slices.ContainsFunc(p.Targets, func(t Target) bool { return t.Matches(workload) }) {
			names = append(names, p.Name)
		}
	}
	return names
}

// IsEnforced reports whether an enforced policy targets a workload (KIND/NAME).
func (r *Report) IsEnforced(workload string) bool { return r.PoliciesOf(workload, ModeEnforce) != nil }

// Add adds the report of another node. Call [Report.Compact] afterward.
func (r *Report) Add(o *Report) {
	r.Workloads = append(r.Workloads, o.Workloads...)
	r.Rows = append(r.Rows, o.Rows...)
	r.CallerRows = append(r.CallerRows, o.CallerRows...)
	for _, other := range o.Policies { // during an upgrade, a policy can be invalid for only some agents
		if other.Error == "" {
			continue
		}
		isSame := func(p PolicyView) bool { return p.Name == other.Name && p.Version == other.Version }
		if i := slices.IndexFunc(r.Policies, isSame); i >= 0 {
			r.Policies[i].Error = other.Error
		}
	}
}

// Compact sorts workloads and rows, and merges duplicates from different agents.
func (r *Report) Compact() {
	r.Workloads = merge(r.Workloads, func(a, b Workload) int { return cmp.Compare(a.Name, b.Name) }, func(w *Workload, o Workload) {
		w.Reporting += o.Reporting
		w.Unenforced += o.Unenforced
		w.CalledInPlaintext = slices.Compact(slices.Sorted(slices.Values(append(w.CalledInPlaintext, o.CalledInPlaintext...))))
		w.Incomplete = w.Incomplete || o.Incomplete
		if w.Since.IsZero() || !o.Since.IsZero() && o.Since.Before(w.Since) {
			w.Since = o.Since
		}
	})
	r.Rows, r.CallerRows = mergeRows(r.Rows), mergeRows(r.CallerRows)
}

func mergeRows(rows []Row) []Row {
	return merge(rows, compareRows, func(row *Row, o Row) {
		row.Add(o.Counts)
		row.GRPCPort = row.GRPCPort || o.GRPCPort
		row.Exists, row.Permitted, row.Last = row.Exists || o.Exists, row.Permitted && o.Permitted, max(row.Last, o.Last)
	})
}

func compareRows(a, b Row) int {
	return cmp.Or(cmp.Compare(a.Workload, b.Workload), cmp.Compare(a.Caller.Namespace, b.Caller.Namespace),
		cmp.Compare(a.Caller.Workload, b.Caller.Workload), cmp.Compare(a.Caller.ServiceAccount, b.Caller.ServiceAccount),
		cmp.Compare(a.Method, b.Method))
}

// merge sorts the items, and combines equal items with add.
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
