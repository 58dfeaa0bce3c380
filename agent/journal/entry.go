package journal

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// Kind is the type of a decision.
type Kind string

// The kinds of decisions.
const (
	CollectBegun   Kind = "collect-begun"
	CollectEnded   Kind = "collect-ended" // Text starts with the result, such as known or failed
	ServiceAdded   Kind = "service-added"
	ServiceRemoved Kind = "service-removed"
	Provider       Kind = "provider-changed"
	Pods           Kind = "pods" // pods were added to or removed from the endpoints
	Nack           Kind = "nack"
	Quarantine     Kind = "quarantine" // a resource is withheld from a client that rejected it
)

// Entry is one decision. Fields that do not apply are empty.
type Entry struct {
	At        time.Time
	Kind      Kind
	Namespace string
	Service   string // name of a gRPC service
	Owner     nodecache.OwnerKey
	OwnerName string // for example, ReplicaSet/a-5d9
	Workload  nodecache.Workload
	Client    string // node ID
	Resource  string // type and name, such as "cds prod/pkg.S"
	Text      string // one line of at most 256 bytes
	// Joined and Left count pods. Pod is the most recent one.
	Joined, Left int
	Pod          string
	// CrossNamespace is set if Text mentions a workload outside Namespace.
	CrossNamespace bool
}

// String formats the entry as one line, without its timestamp.
func (e *Entry) String() string {
	switch e.Kind {
	case Pods:
		var parts []string
		if e.Joined > 0 {
			parts = append(parts, fmt.Sprintf("%d joined", e.Joined))
		}
		if e.Left > 0 {
			parts = append(parts, fmt.Sprintf("%d left", e.Left))
		}
		return fmt.Sprintf("pods of %s: %s, most recently %s", e.OwnerName, strings.Join(parts, " and "), e.Pod)
	case Nack, Quarantine:
		return fmt.Sprintf("%s: %s %s: %s", e.Kind, e.Client, e.Resource, e.Text)
	case CollectBegun, CollectEnded:
		return strings.TrimSuffix(fmt.Sprintf("%s: %s: %s", e.Kind, cmp.Or(e.OwnerName, e.Owner.String()), e.Text), ": ")
	}
	return fmt.Sprintf("%s: %s/%s: %s", e.Kind, e.Namespace, e.Service, e.Text)
}

// ServiceAdded implements [resources.DecisionLog].
func (j *Journal) ServiceAdded(namespace, service string, by nodecache.Workload) {
	j.Add(newServiceEntry(ServiceAdded, namespace, service, by, "provided by "+WorkloadName(by, namespace)))
}

// ServiceRemoved implements [resources.DecisionLog].
func (j *Journal) ServiceRemoved(namespace, service string, by nodecache.Workload) {
	j.Add(newServiceEntry(ServiceRemoved, namespace, service, by, "last provided by "+WorkloadName(by, namespace)))
}

// ProviderChanged implements [resources.DecisionLog].
func (j *Journal) ProviderChanged(namespace, service string, from, to nodecache.Workload) {
	text := fmt.Sprintf("from %s to %s", WorkloadName(from, namespace), WorkloadName(to, namespace))
	e := newServiceEntry(Provider, namespace, service, to, text)
	e.CrossNamespace = e.CrossNamespace || from.Namespace != namespace
	j.Add(e)
}

// PodsMoved implements [resources.DecisionLog].
func (j *Journal) PodsMoved(o *nodecache.Owner, joined, left int, last *nodecache.Pod) {
	e := newOwnerEntry(Pods, o, "")
	e.Joined, e.Left, e.Pod = joined, left, last.Name
	j.Add(e)
}

// CollectBegun implements [collect.DecisionLog].
func (j *Journal) CollectBegun(o *nodecache.Owner) { j.Add(newOwnerEntry(CollectBegun, o, "")) }

// CollectEnded implements [collect.DecisionLog].
func (j *Journal) CollectEnded(o *nodecache.Owner, result, detail string) {
	j.Add(newOwnerEntry(CollectEnded, o, strings.TrimSuffix(result+": "+detail, ": ")))
}

// Rejected records a client's NACK and the resources that are withheld as a result.
func (j *Journal) Rejected(r ads.Refusal) {
	e := Entry{Kind: Nack, Client: r.Node.GetId(), Resource: r.Type.String(), Text: r.Error}
	e.Namespace, _, _ = strings.Cut(e.Client, "/")
	j.Add(e)
	e.Kind = Quarantine
	for _, name := range r.Withheld {
		e.Resource = r.Type.String() + " " + name
		j.Add(e)
	}
}

func newServiceEntry(k Kind, namespace, service string, by nodecache.Workload, text string) Entry {
	return Entry{
		Kind:           k,
		Namespace:      namespace,
		Service:        service,
		Workload:       by,
		Text:           text,
		CrossNamespace: by.Namespace != namespace,
	}
}

func newOwnerEntry(k Kind, o *nodecache.Owner, text string) Entry {
	return Entry{Kind: k, Namespace: o.Workload.Namespace, Owner: o.Key, OwnerName: o.Name, Workload: o.Workload, Text: text}
}

// WorkloadName returns a workload's name, qualified with its namespace if that differs from the given one.
func WorkloadName(w nodecache.Workload, namespace string) string {
	if w.Namespace == namespace {
		return w.String()
	}
	return w.String() + " of namespace " + w.Namespace
}
