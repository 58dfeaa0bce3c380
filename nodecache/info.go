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

// Origin says where an [Info] comes from.
type Origin string

// The origins. The empty Origin stands for no info.
const (
	OriginSelf       Origin = "self"
	OriginPeer       Origin = "peer"
	OriginCheckpoint Origin = "checkpoint"
	OriginDeclared   Origin = "declared"
)

// PortState is how a port reacted to a reflection query.
type PortState string

// The port states. Only PortServes has services.
const (
	PortServes       PortState = "grpc"
	PortEmpty        PortState = "empty"         // lists no service but infrastructure
	PortNoReflection PortState = "no-reflection" // speaks gRPC without reflection
	PortDenied       PortState = "denied"        // denies reflection to the agent
	PortTLS          PortState = "tls"           // speaks TLS
	PortNotGRPC      PortState = "not-grpc"      // speaks another protocol
)

// Info is what was collected of an owner. It is immutable and shared.
type Info struct {
	// Ports is sorted by port. It holds for each pod without a variant.
	Ports     []PortInfo
	Origin    Origin
	Collected time.Time
	// Pod is the namespace/name of the pod that was queried; empty if unknown.
	Pod string
	// Images are the [Pod.Images] of the pods that were queried for Ports, sorted; empty if
	// unknown.
	Images []string
	// Variants are the pods that serve something else than Ports, at most [MaxVariants].
	Variants []Variant
}

// MaxVariants is the most variants that are kept for an owner.
const MaxVariants = 8

// Variant is what some pods of an owner serve differently from the others.
type Variant struct {
	// Images is the [Pod.Images] of these pods.
	Images string
	// Pod is the UID of the only pod for which the variant holds, although other pods have
	// the same images; empty for all pods with the images.
	Pod string
	// Ports is sorted by port.
	Ports     []PortInfo
	Collected time.Time
	// From is the namespace/name of the pod that was queried.
	From string
}

// For returns the ports that hold for a pod of the owner, sorted.
func (i *Info) For(p *Pod) []PortInfo { return i.portsOf(i.variantIndex(p)) }

// Variant returns the variant that holds for a pod of the owner, nil if the pod has none.
func (i *Info) Variant(p *Pod) *Variant {
	if n := i.variantIndex(p); n >= 0 {
		return &i.Variants[n]
	}
	return nil
}

// variantIndex returns the index of the pod's variant, -1 if the pod has none. A variant of
// the pod goes before one of its images.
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

// portsOf returns the ports of the variant with the index, those of the info for -1.
func (i *Info) portsOf(variant int) []PortInfo {
	if variant < 0 {
		return i.Ports
	}
	return i.Variants[variant].Ports
}

// Latest returns when a pod of the owner last answered.
func (i *Info) Latest() time.Time {
	at := i.Collected
	for _, v := range i.Variants {
		if v.Collected.After(at) {
			at = v.Collected
		}
	}
	return at
}

// All yields the ports of the info, then those of its variants.
func (i *Info) All() iter.Seq[*PortInfo] { return i.portsOfPods(nil) }

// portsOfPods yields the ports that hold for at least one of the pods. Without pods it yields
// all ports.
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

// servedPorts returns the services that at least one of the pods serves, each with its ports,
// sorted. Without pods it returns all services.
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

// clonePorts returns a copy of the info whose ports can be changed.
func (i *Info) clonePorts() Info {
	out := *i
	out.Ports, out.Variants = slices.Clone(i.Ports), slices.Clone(i.Variants)
	for n := range out.Variants {
		out.Variants[n].Ports = slices.Clone(out.Variants[n].Ports)
	}
	return out
}

// PortInfo is what was collected of one port.
type PortInfo struct {
	Port  uint16
	State PortState
	// Detail is one line that explains a state without services.
	Detail string
	// Services is sorted by name.
	Services []Service
	// Files are serialized FileDescriptorProtos, sorted, without duplicates. Equal files are
	// shared between all owners.
	Files []unique.Handle[string]
	// Linkable reports whether Files seem complete and sound, as transcoding needs. Names and
	// methods do not depend on it.
	Linkable bool
	// Omitted is why Files are not kept; empty if they are.
	Omitted Omission `json:",omitempty"`
	// Hash is a hash of Services and Files, whether Files are kept or not. Equal content has
	// the same hash on every node.
	Hash string
}

// Service is a gRPC service that a port serves.
type Service struct {
	Name string
	// Methods is sorted; empty if Undescribed.
	Methods []string
	// Undescribed services were listed without a descriptor. They can be called all the same.
	Undescribed bool
}

// hasAnswered reports whether the port has said what it serves. A port without reflection, or
// one that denies it, has not.
func (p *PortInfo) hasAnswered() bool { return p.State != PortNoReflection && p.State != PortDenied }

// isComplete reports whether the port serves nothing but Services. A port that lists only
// infrastructure may serve more: some servers register reflection before their services.
func (p *PortInfo) isComplete() bool { return p.hasAnswered() && p.State != PortEmpty }

// Reason says in one line why the info has no services; empty if it has.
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
	_, ok := slices.BinarySearchFunc(p.Services, service, func(s Service, name string) int { return strings.Compare(s.Name, name) })
	return ok
}

// withDeclared returns the info with the services that pods declare, for an owner without
// pods. The info can be nil.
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

// addDeclared replaces the ports that are declared.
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

// IsInfrastructure reports whether a service is one that every server has: health,
// reflection or channelz. The name of such a service alone leads to no owner.
func IsInfrastructure(service string) bool {
	for _, p := range [...]string{"grpc.health.", "grpc.reflection.", "grpc.channelz."} {
		if strings.HasPrefix(service, p) {
			return true
		}
	}
	return false
}

// The omissions. The empty Omission stands for descriptors that are kept.
const (
	OmittedByPort      = Omission(filebudget.Port)      // [DescriptorBudget.Port]
	OmittedByNamespace = Omission(filebudget.Namespace) // [DescriptorBudget.Namespace]
	OmittedByTotal     = Omission(filebudget.Total)     // [DescriptorBudget.Total]
	OmittedByPeer      = Omission("peer")               // the agent that queried the pod did not send them
)

// omitFiles removes the descriptor files of the port.
func (p *PortInfo) omitFiles(why Omission) { p.Files, p.Linkable, p.Omitted = nil, false, why }
