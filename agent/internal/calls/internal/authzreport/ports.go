package authzreport

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/calls/inbound"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// serverPorts describes the ports of a workload's pods with mTLS. The zero value is a workload without such pods.
type serverPorts struct {
	grpc, other []uint16
	ofService   map[string][]uint16 // by gRPC service
	pod         *nodecache.Pod      // any of the pods
}

// workloadPorts returns the ports of a namespace's workloads, by KIND/NAME.
func (b *Builder) workloadPorts(namespace string) map[string]serverPorts {
	all := map[string]serverPorts{}
	add := func(ports []uint16, port uint16) []uint16 {
		if slices.Contains(ports, port) {
			return ports
		}
		return append(ports, port)
	}
	for _, pod := range b.Store.InNamespace(namespace) {
		name := authz.WorkloadOf(&pod.Pod)
		s, known := all[name]
		if !known {
			s.ofService, s.pod = map[string][]uint16{}, &pod.Pod
		}
		for _, port := range resources.InboundPorts(b.Directory, pod.UID) {
			if port.GRPC {
				s.grpc = add(s.grpc, port.Port)
			} else {
				s.other = add(s.other, port.Port)
			}
		}
		if o := b.Directory.Owner(pod.Owner); o != nil && o.Info != nil {
			for _, port := range o.Info.For(&pod.Pod) {
				for _, service := range port.Services {
					s.ofService[service.Name] = add(s.ofService[service.Name], port.Port)
				}
			}
		}
		all[name] = s
	}
	return all
}

// evaluate sets the fields of a row that depend on the workload's current ports, and on its namespace's policies.
func (s serverPorts) evaluate(row *authz.Row, policies authz.Rules) {
	rules := policies.Of(row.Workload)
	if s.pod != nil {
		rules = policies.OfPod(s.pod)
	}
	row.GRPCPort = slices.Contains(s.grpc, row.Port)
	call := row.Call()
	candidates := s.candidates(row)
	row.Permitted = len(rules) == 0 || !slices.ContainsFunc(candidates, func(port uint16) bool {
		call.Port = port
		return rules.Match(call) == ""
	})
	// Sidecars do not record paths, so only their own decisions show whether a caller's HTTP rules cover its requests.
	wereAllowed := row.Method == callstats.MethodHTTP && row.Allowed > 0 && row.Refused+row.ShadowRefused == 0
	if !row.Permitted && wereAllowed {
		row.Permitted = slices.ContainsFunc(candidates, func(port uint16) bool {
			call.Port = port
			return rules.MayAllowRequests(call)
		})
	}
}

// candidates returns the ports that a row's traffic may have used: sidecars do not record the port of a request. Port 0
// stands for an unknown port, which only rules without ports match.
func (s serverPorts) candidates(row *authz.Row) []uint16 {
	service, _, _ := strings.Cut(row.Method, "/")
	ports := s.grpc
	switch {
	case row.Port != 0:
		return []uint16{row.Port}
	case row.Method == callstats.MethodHTTP:
		ports = slices.Concat(s.grpc, s.other)
	case s.ofService[service] != nil:
		ports = s.ofService[service]
	}
	if len(ports) == 0 {
		return []uint16{0}
	}
	return ports
}

// ServingGRPC returns the workloads that serve gRPC on one of their tunneled ports. An empty namespace selects all.
func (b *Builder) ServingGRPC(namespace string, tunneled map[inbound.Server][]uint16) (workloads []callstats.Party) {
	namespaces := map[string]map[string]serverPorts{}
	for server, ports := range tunneled {
		if namespace != "" && server.Namespace != namespace {
			continue
		}
		if namespaces[server.Namespace] == nil {
			namespaces[server.Namespace] = b.workloadPorts(server.Namespace)
		}
		grpc := namespaces[server.Namespace][server.Workload].grpc
		if slices.ContainsFunc(ports, func(port uint16) bool { return slices.Contains(grpc, port) }) {
			workloads = append(workloads, callstats.Party{Namespace: server.Namespace, Workload: server.Workload})
		}
	}
	return callstats.SortParties(workloads)
}
