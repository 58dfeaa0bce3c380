// Package unmatched finds the methods and callers in valid annotations that match no calls, and suggests corrections.
package unmatched

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Methods returns a message for each method in a pod's annotations that its owner is known not to serve. While the
// owner's services are unknown, or o is nil, it reports only names that do not look like gRPC methods.
func Methods(pod *nodecache.Common, o *nodecache.Owner) (messages []string) {
	for _, l := range pod.RateLimits {
		why := whyNoMethod(o, l.Method)
		if len(pod.IdentityPorts) > 0 && resemblesPath(l.Method) && !strings.HasSuffix(l.Method, "*") {
			why = "" // an HTTP port may serve exactly this path
		}
		messages = appendMessage(messages, annotations.RateLimits, l.Method, why)
	}
	if pod.Policy != nil {
		for method := range strings.SplitSeq(pod.Policy.IdempotentMethods, ",") {
			messages = appendMessage(messages, annotations.IdempotentMethods, method, whyNoMethod(o, method))
		}
	}
	return messages
}

// appendMessage appends a message unless why is empty, or the message is a duplicate.
func appendMessage(messages []string, annotation, name, why string) []string {
	message := "annotation " + annotation + " names " + name + ", but " + why
	if why == "" || slices.Contains(messages, message) {
		return messages
	}
	return append(messages, message)
}

func resemblesPath(pattern string) bool {
	service, _, _ := strings.Cut(pattern, "/")
	return !strings.Contains(service, ".") && service == strings.ToLower(service)
}

// whyNoMethod returns why pkg.Service/Method or pkg.Service/* matches no method of an owner, or "" if it may match.
func whyNoMethod(o *nodecache.Owner, pattern string) string {
	service, method, ok := strings.Cut(pattern, "/")
	if !ok || nodecache.IsInfrastructure(service) {
		return ""
	}
	var services []string
	if o != nil {
		services = o.CallableServices()
	}
	switch meant := suggest.DidYouMean(service, services); {
	case slices.Contains(services, service):
		if methods := methodsOf(o, service); method != "*" && len(methods) > 0 && !slices.Contains(methods, method) {
			return "the service has no such method" + suggest.DidYouMean(method, methods)
		}
	case resemblesPath(pattern):
		return "that looks like an HTTP path, and longer paths do not match: use pkg.Service/Method" + meant
	case len(services) > 0 && !HasUnlistedServices(o) && o.WhyUnknown(service) == "":
		return "no such gRPC service was discovered" + meant
	case !strings.Contains(service, "."):
		return "that matches only a gRPC service without a package: use the full name" + meant
	}
	return ""
}

// methodsOf returns the discovered methods of a gRPC service.
func methodsOf(o *nodecache.Owner, service string) (methods []string) {
	if o.Info == nil {
		return nil
	}
	for p := range o.Info.All() {
		for _, s := range p.Services {
			if s.Name == service {
				methods = append(methods, s.Methods...)
			}
		}
	}
	return methods
}

// HasUnlistedServices reports whether the owner has a gRPC port on which reflection is missing or denied.
func HasUnlistedServices(o *nodecache.Owner) bool {
	if o.Info == nil {
		return false
	}
	for p := range o.Info.All() {
		if p.State == nodecache.PortNoReflection || p.State == nodecache.PortDenied {
			return true
		}
	}
	return false
}
