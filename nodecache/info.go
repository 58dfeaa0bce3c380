package nodecache

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/nodecache/internal/filebudget"
)

// Origin is the source of an [Info].
type Origin string

// Origin values. The empty Origin means that there is no info.
const (
	OriginSelf       Origin = "self"
	OriginPeer       Origin = "peer"
	OriginCheckpoint Origin = "checkpoint"
	OriginDeclared   Origin = "declared"
)

// PortState is the outcome of a reflection query to a port.
type PortState string

// PortState values. Only a port in state PortServes has services.
const (
	PortServes       PortState = "grpc"
	PortEmpty        PortState = "empty"         // lists only infrastructure services
	PortNoReflection PortState = "no-reflection" // speaks gRPC without reflection
	PortDenied       PortState = "denied"        // denies reflection to the agent
	PortTLS          PortState = "tls"           // speaks TLS
	PortNotGRPC      PortState = "not-grpc"      // speaks another protocol
	// PortSilent accepts connections without responding, as do hung servers and some other protocols. It is not a
	// result, so no [PortInfo] has it; see [Info.Silent].
	PortSilent PortState = "silent"
)

// Info is the result of discovering an owner's gRPC services. It is immutable and shared.
type Info struct {
	// Ports is sorted by port number. It applies to every pod that has no variant.
	Ports     []PortInfo
	Origin    Origin
	Collected time.Time
	// Pod is the namespace/name of the pod that was queried; empty if unknown.
	Pod string
	// Images are the [Pod.Images] of the pods that were queried for Ports, sorted; empty if
	// unknown.
	Images []string
	// Variants describes pods whose services differ from Ports. There are at most [MaxVariants].
	Variants []Variant
	// Silent lists the ports in state [PortSilent], sorted. An entry in Ports overrides it.
	Silent []uint16 `json:",omitempty"`
}

// MaxVariants is the maximum number of variants per owner.
const MaxVariants = 8

// Variant is the discovery result for pods that differ from the rest of their owner.
type Variant struct {
	// Images is the [Pod.Images] of these pods.
	Images string
	// Pod restricts the variant to the pod with this UID. If empty, the variant applies to all pods with matching
	// Images.
	Pod string
	// Ports is sorted by port.
	Ports     []PortInfo
	Collected time.Time
	// From is the namespace/name of the pod that was queried.
	From string
}

// For returns the sorted ports that apply to a pod of the owner.
func (i *Info) For(p *Pod) []PortInfo { return i.portsOf(i.variantIndex(p)) }

// Variant returns the variant that applies to a pod of the owner, or nil.
func (i *Info) Variant(p *Pod) *Variant {
	if n := i.variantIndex(p); n >= 0 {
		return &i.Variants[n]
	}
	return nil
}

// variantIndex returns the index of the pod's variant, or -1. A match by UID overrides a match by images.
func (i *Info) variantIndex(p *Pod) int {
	index := -1
	for n := range i.Variants {
		switch v := &i.Variants[n]; {
		case v.Pod == p.UID && v.Pod != "":
			return n
		case v.Pod == "" && v.Images == p.Images:
			index = n
		}
	}
	return index
}

// portsOf returns the ports of the given variant, or i.Ports for -1.
func (i *Info) portsOf(variant int) []PortInfo {
	if variant < 0 {
		return i.Ports
	}
	return i.Variants[variant].Ports
}

// Latest returns the time of the most recent response from any of the owner's pods.
func (i *Info) Latest() time.Time {
	at := i.Collected
	for _, v := range i.Variants {
		if v.Collected.After(at) {
			at = v.Collected
		}
	}
	return at
}

// All yields the info's ports, followed by the ports of its variants.
func (i *Info) All() iter.Seq[*PortInfo] { return i.portsOfPods(nil) }

// portsOfPods yields the ports that apply to at least one of the pods, or all ports if pods is empty.
func (i *Info) portsOfPods(pods []PodView) iter.Seq[*PortInfo] {
	return func(yield func(*PortInfo) bool) {
		for v := -1; v < len(i.Variants); v++ {
			if len(i.Variants) > 0 && len(pods) > 0 && !slices.ContainsFunc(pods, func(p PodView) bool { return i.variantIndex(p.Pod) == v }) {
				continue
			}
			for ports, p := i.portsOf(v), 0; p < len(ports); p++ {
				if !yield(&ports[p]) {
					return
				}
			}
		}
	}
}

// servedPorts maps each service that at least one of the pods serves to its sorted ports. If pods is empty, it includes
// all services.
func (i *Info) servedPorts(pods []PodView) map[string][]uint16 {
	served := map[string][]uint16{}
	for p := range i.portsOfPods(pods) {
		for _, s := range p.Services {
			if ports := served[s.Name]; !slices.Contains(ports, p.Port) {
				ports = append(ports, p.Port)
				slices.Sort(ports)
				served[s.Name] = ports
			}
		}
	}
	return served
}

// clonePorts returns a copy of the info whose ports can be modified.
func (i *Info) clonePorts() Info {
	out := *i
	out.Ports, out.Variants = slices.Clone(i.Ports), slices.Clone(i.Variants)
	for n := range out.Variants {
		out.Variants[n].Ports = slices.Clone(out.Variants[n].Ports)
	}
	return out
}

// PortInfo is the discovery result for one port.
type PortInfo struct {
	Port  uint16
	State PortState
	// Detail is a one-line explanation for a state without services.
	Detail string
	// Services is sorted by name.
	Services []Service
	// Files holds serialized FileDescriptorProtos, sorted and deduplicated. Identical files are shared across owners.
	Files []unique.Handle[string]
	// Linkable reports whether Files appear complete and valid, as transcoding requires. Service and method names are
	// available either way.
	Linkable bool
	// Omitted is the reason why Files were dropped, or empty if they were kept.
	Omitted Omission `json:",omitempty"`
	// Hash covers Services and Files, even if Files were dropped. Identical content has the same hash on every node.
	Hash string
	// StreamLimit is the server's limit on concurrent streams per connection. It is 0 if the limit is unknown, or at least
	// the 100 that RFC 9113 recommends.
	StreamLimit uint8 `json:",omitempty"`
}

// Service is a gRPC service that a port serves.
type Service struct {
	Name string
	// Methods is sorted; empty if Undescribed.
	Methods []string
	// Undescribed is set if reflection listed the service without a descriptor. The service can still be called.
	Undescribed bool
}

// hasAnswered reports whether the query was conclusive, which it is not if reflection is unimplemented or denied.
func (p *PortInfo) hasAnswered() bool { return p.State != PortNoReflection && p.State != PortDenied }

// isComplete reports whether Services is exhaustive. A port that lists only infrastructure services may serve more,
// because some servers register reflection before their other services.
func (p *PortInfo) isComplete() bool { return p.hasAnswered() && p.State != PortEmpty }

// Reason returns a one-line explanation of why the info has no services, or "" if it has some.
func (i *Info) Reason() string {
	var lines []string
	for p := range i.All() {
		if len(p.Services) > 0 {
			return ""
		}
		line := fmt.Sprintf("port %d: %s", p.Port, p.State)
		if p.Detail != "" {
			line += ": " + p.Detail
		}
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	for _, port := range i.Silent {
		if !slices.ContainsFunc(i.Ports, func(p PortInfo) bool { return p.Port == port }) {
			lines = append(lines, fmt.Sprintf("port %d: %s", port, PortSilent))
		}
	}
	return strings.Join(lines, "; ")
}

// portsOf returns the ports that serve the service, sorted.
func portsOf(infos []PortInfo, service string) []uint16 {
	var ports []uint16
	for i := range infos {
		if infos[i].serves(service) {
			ports = append(ports, infos[i].Port)
		}
	}
	return ports
}

func (p *PortInfo) serves(service string) bool {
	_, ok := p.serviceIndex(service)
	return ok
}

func (p *PortInfo) serviceIndex(service string) (int, bool) {
	return slices.BinarySearchFunc(p.Services, service, func(s Service, name string) int { return strings.Compare(s.Name, name) })
}

// withDeclared returns info merged with the declared services, for an owner without pods. info may be nil.
func withDeclared(info *Info, declared []Declared) *Info {
	if len(declared) == 0 {
		return info
	}
	out := Info{Origin: OriginDeclared}
	if info != nil {
		out = info.clonePorts()
		if knowledgeOf(info) == None {
			out.Origin = OriginDeclared
		}
	}
	out.Ports = addDeclared(out.Ports, declared)
	for n := range out.Variants {
		out.Variants[n].Ports = addDeclared(out.Variants[n].Ports, declared)
	}
	return &out
}

// addDeclared adds the declared ports, overriding any discovered ports with the same number.
func addDeclared(ports []PortInfo, declared []Declared) []PortInfo {
	ports = slices.DeleteFunc(ports, func(p PortInfo) bool {
		return slices.ContainsFunc(declared, func(d Declared) bool { return d.Port == p.Port })
	})
	for _, d := range declared {
		p := PortInfo{Port: d.Port, State: PortServes}
		for _, name := range d.Services {
			p.Services = append(p.Services, Service{Name: name, Undescribed: true})
		}
		ports = append(ports, p)
	}
	slices.SortFunc(ports, func(a, b PortInfo) int { return cmp.Compare(a.Port, b.Port) })
	return ports
}

// IsInfrastructure reports whether a service is a standard one that any server may have: health, reflection or
// channelz. Such a service cannot be routed by its name alone.
func IsInfrastructure(service string) bool {
	for _, p := range [...]string{"grpc.health.", "grpc.reflection.", "grpc.channelz."} {
		if strings.HasPrefix(service, p) {
			return true
		}
	}
	return false
}

// Omission values. The empty Omission means that the descriptors were kept.
const (
	OmittedByPort      = Omission(filebudget.Port)      // [DescriptorBudget.Port]
	OmittedByNamespace = Omission(filebudget.Namespace) // [DescriptorBudget.Namespace]
	OmittedByTotal     = Omission(filebudget.Total)     // [DescriptorBudget.Total]
	OmittedByPeer      = Omission("peer")               // the agent that queried the pod did not send them
)

// omitFiles removes the descriptor files of the port.
func (p *PortInfo) omitFiles(why Omission) { p.Files, p.Linkable, p.Omitted = nil, false, why }

// InheritedService is a gRPC service that an earlier revision of the workload served. Pods of a later revision are
// assumed to serve it until their own reflection response shows otherwise, so a rollout loses no services even if
// reflection does not work. An InheritedService is immutable.
//
// A service is inherited from the latest revision on which it was discovered, unless a revision after that is known not
// to serve it. Declared services are not inherited: removing the annotation from the pod template withdraws them.
type InheritedService struct {
	Service string
	// From is the owner that the service is inherited from, and Name is its display name.
	From OwnerKey
	Name string
	// Ports are the ports on which From serves it, sorted.
	Ports []uint16
	// Info is the discovery result of From.
	Info *Info
}

func (s InheritedService) equal(o InheritedService) bool {
	return s.Service == o.Service && s.From == o.From && slices.Equal(s.Ports, o.Ports)
}
