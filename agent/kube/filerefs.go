package kube

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	kjson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// reference is a route's parent or backend, or an entry of a ReferenceGrant.
type reference struct {
	Group     *string `json:"group"`
	Kind      string  `json:"kind"`
	Name      string  `json:"name"`
	Namespace string  `json:"namespace"`
}

var isKind = regexp.MustCompile(`^[A-Za-z][-A-Za-z0-9]*$`).MatchString

// checkReferences records the references of a Gateway API object that can match nothing because of their spelling.
// Otherwise a misspelled parent would look like that of another implementation.
func (s *fileState) checkReferences(o *manifest.Object) {
	var object struct {
		Spec struct {
			ParentRefs []reference `json:"parentRefs"`
			From       []reference `json:"from"`
			To         []reference `json:"to"`
			Rules      []struct {
				BackendRefs []reference `json:"backendRefs"`
			} `json:"rules"`
		} `json:"spec"`
	}
	if kjson.Unmarshal(o.JSON, &object) != nil {
		return // the route table reports the error
	}
	check := func(path, defaultGroup string, refs []reference) {
		for i, ref := range refs {
			if ref.Group == nil {
				ref.Group = &defaultGroup
			}
			if text := ref.mistake(); text != "" {
				s.addProblem(o, fmt.Sprintf("spec.%s[%d] matches nothing: %s", path, i, text))
			}
		}
	}
	check("parentRefs", gateway.Group, object.Spec.ParentRefs)
	check("from", "", object.Spec.From)
	check("to", "", object.Spec.To)
	for i, rule := range object.Spec.Rules {
		check(fmt.Sprintf("rules[%d].backendRefs", i), "", rule.BackendRefs)
	}
}

// mistake returns what is misspelled in a reference with a group, or "".
func (r *reference) mistake() string {
	kinds := []string{"Service", gateway.HTTPRoute, gateway.GRPCRoute}
	if i := slices.IndexFunc(kinds, func(k string) bool { return r.Kind != k && suggest.IsMisspelt(r.Kind, k) }); i >= 0 {
		return fmt.Sprintf("unknown kind %q; did you mean %s?", r.Kind, kinds[i])
	}
	switch group := *r.Group; {
	case r.Kind != "" && !isKind(r.Kind):
		return fmt.Sprintf("invalid kind %.70q: must be ASCII letters and digits, without spaces", r.Kind)
	case r.Kind == "Service" && group != "" && group != "core" && (group == gateway.Group || !strings.Contains(group, ".")):
		return fmt.Sprintf(`a Service is not in the group %.70q: set group: ""`, group)
	case (r.Kind == gateway.HTTPRoute || r.Kind == gateway.GRPCRoute) && group != gateway.Group:
		return fmt.Sprintf("unknown group %.70q; did you mean %s?", group, gateway.Group)
	}
	for _, field := range []struct{ name, value string }{{"group", *r.Group}, {"name", r.Name}, {"namespace", r.Namespace}} {
		if field.value != "" && len(validation.IsDNS1123Subdomain(field.value)) > 0 {
			return fmt.Sprintf("invalid %s %.70q: must be a lowercase DNS name", field.name, field.value)
		}
	}
	return ""
}

// checkServices records the parents and backends of routes that name no port of a Service in the files. On a cluster, the
// route's status reports them.
func (s *fileState) checkServices() {
	if len(s.services) == 0 {
		return
	}
	var found []string
	for key, o := range s.gateway {
		if o.Route == nil || !slices.ContainsFunc(o.Route.Parents, nodecache.RouteParent.IsService) {
			continue
		}
		check := func(path string, service nodecache.Name, port uint16, section string) {
			if text := s.whyMissing(service, port, section); text != "" {
				found = append(found, fmt.Sprintf("%s %s: %s matches nothing: %s", key.kind, key.Name, path, text))
			}
		}
		for i, p := range o.Route.Parents {
			if p.IsService() {
				check(fmt.Sprintf("spec.parentRefs[%d]", i), p.Name, p.Port, p.Section)
			}
		}
		for i, rule := range o.Route.Rules {
			for j, b := range rule.Backends {
				switch path := fmt.Sprintf("spec.rules[%d].backendRefs[%d]", i, j); {
				case b.Refused == "":
					check(path, b.Service, b.Port, "")
				case b.Port == 0:
					found = append(found, fmt.Sprintf("%s %s: %s has no port", key.kind, key.Name, path))
				}
			}
		}
	}
	slices.Sort(found)
	for _, text := range found {
		s.addProblemText(text)
	}
}

// whyMissing returns why the files have no such port of a Service, or "". A zero port or empty section matches any.
func (s *fileState) whyMissing(name nodecache.Name, port uint16, section string) string {
	service := s.services[name]
	if service == nil {
		var known []string
		for other := range s.services {
			if other.Namespace == name.Namespace {
				known = append(known, other.Name)
			}
		}
		slices.Sort(known)
		return fmt.Sprintf("Service %s not found%s", name, suggest.DidYouMean(name.Name, known))
	}
	matches := func(p nodecache.ServicePort) bool {
		return (port == 0 || p.Port == port) && (section == "" || p.Name == section)
	}
	switch {
	case service.External != "" || slices.ContainsFunc(service.Ports, matches):
		return ""
	case section != "":
		return fmt.Sprintf("Service %s has no such port named %.70q", name, section)
	}
	return fmt.Sprintf("Service %s has no port %d", name, port)
}
