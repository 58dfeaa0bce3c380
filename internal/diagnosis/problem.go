package diagnosis

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Problem is an occurrence of a [Kind]. It repeats the kind's fields, so that a CLI can print the problems of a newer
// agent.
type Problem struct {
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Scope    Scope    `json:"scope"`
	Headline string   `json:"headline"`
	// Detail describes the occurrence in a clause. It names neither the subjects nor the node, so that equal problems
	// can be merged.
	Detail string `json:"detail"`
	// Quote is the cause in the words of a client, a server or the kernel. It may mention any namespace.
	Quote  string `json:"quote,omitempty"`
	Remedy string `json:"remedy"`
	// Command is a shell command for the remedy.
	Command string `json:"command,omitempty"`
	Docs    string `json:"docs"`

	// Subjects are the pods or workloads that have the problem, or that an agent's problem affects.
	Subjects []Subject `json:"subjects,omitempty"`
	// Service is the Service that the subjects connect to, as NAMESPACE/NAME.
	Service string `json:"service,omitempty"`
	// Component is the agent's component, as named in /status.
	Component string `json:"component,omitempty"`
	// Nodes are the nodes whose agents report the problem. An agent leaves it empty.
	Nodes []string `json:"nodes,omitempty"`
}

// Subject is a pod or a workload. The zero value stands for one that the user may not see.
type Subject struct {
	Namespace string `json:"namespace,omitempty"`
	Workload  string `json:"workload,omitempty"` // KIND/NAME; empty if unknown
	Pod       string `json:"pod,omitempty"`      // empty for a whole workload
}

// Pod returns the subject for a pod ("namespace/name") of an unknown workload.
func Pod(id string) Subject {
	namespace, name, isQualified := strings.Cut(id, "/")
	if !isQualified {
		return Subject{Pod: id}
	}
	return Subject{Namespace: namespace, Pod: name}
}

// String returns NAMESPACE/POD, or NAMESPACE/KIND/NAME for a workload.
func (s Subject) String() string {
	name := cmp.Or(s.Pod, s.Workload)
	if s.Namespace == "" {
		return cmp.Or(name, "another namespace")
	}
	return s.Namespace + "/" + name
}

func (s Subject) compare(t Subject) int {
	return cmp.Or(cmp.Compare(s.Namespace, t.Namespace), cmp.Compare(s.Workload, t.Workload), cmp.Compare(s.Pod, t.Pod))
}

// For returns the problem with the given subjects.
func (p Problem) For(subjects ...Subject) Problem {
	p.Subjects = subjects
	return p
}

// To returns the problem with a [Problem.Service].
func (p Problem) To(service string) Problem {
	p.Service = service
	return p
}

// In returns the problem with a [Problem.Component].
func (p Problem) In(component string) Problem {
	p.Component = component
	return p
}

// Quoting returns the problem with a [Problem.Quote].
func (p Problem) Quoting(text string) Problem {
	p.Quote = text
	return p
}

// Advising returns the problem with a more specific remedy.
func (p Problem) Advising(remedy string) Problem {
	p.Remedy = cmp.Or(remedy, p.Remedy)
	return p
}

// Partly returns the problem as a warning, because only some of the calls or connections are known to fail.
func (p Problem) Partly() Problem {
	p.Severity = Warning
	return p
}

// Kind returns the problem's entry in the catalog, or the zero value for the code of a newer agent.
func (p Problem) Kind() Kind {
	if i := position(p.Code); i < len(Catalog) {
		return *Catalog[i]
	}
	return Kind{}
}

// Label returns the name of the problem's fact in an explanation.
func (p Problem) Label() string { return cmp.Or(p.Kind().Fact, p.Code) }

// Is reports whether the problem is of one of the kinds.
func (p Problem) Is(kinds ...*Kind) bool {
	return slices.ContainsFunc(kinds, func(k *Kind) bool { return k.Code == p.Code })
}

// IsFailure reports whether the problem makes a health check fail.
func (p Problem) IsFailure() bool { return p.Severity == Failure }

// NeedsAttention reports whether the problem is more than a note.
func (p Problem) NeedsAttention() bool { return p.Severity != Note }

// HasPod reports whether a pod ("namespace/name") is one of the subjects.
func (p Problem) HasPod(id string) bool {
	return slices.ContainsFunc(p.Subjects, func(s Subject) bool { return s.Pod != "" && s.String() == id })
}

// Cause returns the detail and the quote.
func (p Problem) Cause() string { return joinSet(": ", p.Detail, p.Quote) }

// Advice returns the remedy and its command.
func (p Problem) Advice() string { return joinSet(": ", p.Remedy, p.Command) }

// Text returns the cause, and where it occurs.
func (p Problem) Text() string {
	who := p.describeSubjects()
	if p.Scope != OfAgent && who != "" {
		return joinSet(": ", who, p.Cause())
	}
	text := joinSet(": ", format.Abbreviate(p.Nodes), p.Cause())
	if who != "" {
		text += "; affects " + who
	}
	return text
}

// String returns the whole problem in one line.
func (p Problem) String() string {
	return fmt.Sprintf("%s[%s]: %s; %s", p.Severity, p.Code, p.Text(), p.Advice())
}

// describeSubjects names each workload once: by its pod if only one is affected.
func (p Problem) describeSubjects() string {
	var names []string
	for rest := slices.SortedFunc(slices.Values(p.Subjects), Subject.compare); len(rest) > 0; {
		workload := Subject{Namespace: rest[0].Namespace, Workload: rest[0].Workload}
		n := 1
		for n < len(rest) && workload.Workload != "" && rest[n].isOf(workload) {
			n++
		}
		if n == 1 {
			names = append(names, rest[0].String())
		} else {
			names = append(names, workload.String())
		}
		rest = rest[n:]
	}
	return format.Abbreviate(names)
}

func (s Subject) isOf(workload Subject) bool {
	return s.Namespace == workload.Namespace && s.Workload == workload.Workload
}

// joinSet joins the texts that are not empty.
func joinSet(separator string, texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), separator)
}

// maxRefusedObjects is the number of objects that one problem names.
const maxRefusedObjects = 100

// OfLimits returns one problem for the refusals of each limit and namespace.
func OfLimits(r budget.Report) (problems []Problem) {
	refusals := slices.Clone(r.Refusals)
	slices.SortFunc(refusals, func(a, b budget.Refusal) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Limit.Name, b.Limit.Name),
			cmp.Compare(a.Size, b.Size), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	var last budget.Refusal
	for _, f := range slices.Compact(refusals) {
		if f.Limit != last.Limit || f.Namespace != last.Namespace || f.Size != last.Size {
			p := LimitExceeded.Raise("%s: %s", f.Limit.Effect, f.Limit.Cause(f.Namespace, f.Size))
			problems = append(problems, p.Advising(f.Limit.Advice()))
		}
		last = f
		if p := &problems[len(problems)-1]; len(p.Subjects) < maxRefusedObjects {
			p.Subjects = append(p.Subjects, Subject{Namespace: f.Namespace, Workload: path.Join(f.Kind, f.Name)})
		}
	}
	return problems
}
