package traffic

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
)

// WithReports adds to the explanation of a pod, workload or service what the sidecars of all nodes report of calls to it:
// the agent that explained it knows those of its own node. To a workload it adds which revision fails clearly more calls than
// the others. query is the one that was answered. Without reports the explanation is as it was.
func WithReports(ctx context.Context, src *agentclient.Source, kind string, query url.Values, explanation []byte) []byte {
	reports, err := getReports(ctx, src)
	if err != nil {
		return explanation
	}
	s := subject{kind: kind, name: query.Get("name"), only: query.Get("only")}
	var reported string
	if src.IsCluster() {
		if kind == "pod" {
			s.findRevision(ctx, src)
		}
		reported = s.describe(reports, findFailed(ctx, src, &s))
	}
	return addFacts(explanation, reported, s.describeRevisions(reports))
}

// addFacts replaces the fact "reported" of an explanation, unless the text is empty, and adds the failures.
func addFacts(explanation []byte, reported string, failures []string) []byte {
	var answer map[string]json.RawMessage
	var facts []agent.Fact
	if json.Unmarshal(explanation, &answer) != nil || json.Unmarshal(answer["facts"], &facts) != nil {
		return explanation
	}
	if reported != "" {
		i := slices.IndexFunc(facts, func(f agent.Fact) bool { return f.What == "reported" })
		facts = slices.DeleteFunc(facts, func(f agent.Fact) bool { return f.What == "reported" })
		if i < 0 {
			i = len(facts)
		}
		facts = slices.Insert(facts, i, agent.Fact{What: "reported", Says: reported})
	}
	for _, text := range failures {
		facts = append(facts, agent.Fact{What: "failures", Says: text})
	}
	var err error
	if answer["facts"], err = json.Marshal(facts); err != nil {
		return explanation
	}
	if changed, err := json.Marshal(answer); err == nil {
		return changed
	}
	return explanation
}

// subject is what was explained.
type subject struct {
	kind string // pod, workload or service
	name string // NAMESPACE/NAME, for a workload also NAMESPACE/KIND/NAME, or the name of a gRPC service
	only string // the namespace in which a gRPC service is looked at; empty: all

	revision string // of a pod: the name of its owner
}

// findRevision finds the owner of a pod: reports have calls by revision.
func (s *subject) findRevision(ctx context.Context, src *agentclient.Source) {
	owners, err := agentclient.GetRows[agent.OwnerView](ctx, src, "/owners")
	if err != nil {
		return
	}
	for _, o := range owners {
		if slices.Contains(o.Pods, s.name) {
			s.revision = agentclient.WithoutKind(o.Name)
		}
	}
}

// findFailed returns the calls to a pod that failed in the last minute.
func findFailed(ctx context.Context, src *agentclient.Source, s *subject) []callstats.Call {
	if s.kind != "pod" {
		return nil
	}
	query := callstats.RecentQuery{Since: time.Minute, Failed: true, Pod: s.name}
	body, err := src.Get(ctx, "/calls/recent", query.Values())
	var recent []callstats.Call
	if err != nil || cli.Decode(body, &recent) != nil {
		return nil
	}
	return slices.DeleteFunc(recent, func(c callstats.Call) bool {
		return c.Callee.Namespace+"/"+c.Callee.Pod != s.name || !callstats.IsFailure(c.Status)
	})
}

// isCalled reports whether the calls of a row are to the subject.
func (s *subject) isCalled(r *callstats.Row) bool {
	switch s.kind {
	case "pod":
		namespace, _, _ := strings.Cut(s.name, "/")
		return s.revision != "" && r.Callee.Namespace == namespace && r.Callee.Revision == s.revision
	case "workload":
		return isWorkload(r.Callee, s.name)
	}
	isShown := s.only == "" || slices.Contains([]string{r.Caller.Namespace, r.Callee.Namespace}, s.only) || strings.HasPrefix(r.Service, s.only+"/")
	return isShown && (r.Service == s.name || strings.HasPrefix(r.Method, s.name+"/"))
}

func isWorkload(p callstats.Party, name string) bool {
	s := side{p.Namespace, workloadNames(p)}
	return s.isNamed(name, "")
}

// describe says how calls to the subject ended in the last minute. failed are the single calls to a pod that failed.
func (s *subject) describe(reports []callstats.Report, failed []callstats.Call) string {
	silent := 0
	for _, r := range reports {
		silent += len(r.Silent)
	}
	sum := callstats.Group(reports, func(r *callstats.Row) bool { return s.isCalled(r) })[true]
	what := "it"
	if s.kind == "pod" {
		what = "pods of " + cmp.Or(s.revision, "its owner")
	}
	text := "no call to " + what + " in the last minute"
	if sum != nil && sum.Minute > 0 {
		text = fmt.Sprintf("%s to %s in the last minute, %s successful", format.Plural(int(sum.Minute), "call"), what, formatShare(sum.SuccessRate()))
		if others, _ := describeOutcomes(sum.Outcomes); others != "" {
			text += "; not OK: " + others
		}
	}
	if len(failed) > 0 {
		last := &failed[len(failed)-1]
		text += fmt.Sprintf("; %s to this pod failed, the last with %s", format.Plural(len(failed), "call"), strings.TrimSpace(last.Status+" "+describeReason(last)))
	}
	text += "; reported by the sidecars of all nodes"
	if silent > 0 {
		text += fmt.Sprintf(", without those of %s: see fingerpost calls", format.Plural(silent, "client"))
	}
	return text
}

// describeRevisions names the revisions of a workload that fail clearly more calls than the others.
func (s *subject) describeRevisions(reports []callstats.Report) []string {
	var lines []string
	if s.kind == "workload" {
		for _, w := range callstats.WorseRevisions(reports) {
			if isWorkload(w.Workload, s.name) {
				lines = append(lines, w.String())
			}
		}
	}
	return lines
}
