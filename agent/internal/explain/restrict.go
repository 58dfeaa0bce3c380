//go:build linux

package explain

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Answer serves /explain/KIND, where kind is pod, service, workload or call. The query parameter "only" restricts the
// response to one namespace.
func (e *Explainer) Answer(ctx context.Context, kind string, query url.Values) (any, error) {
	name, only := query.Get("name"), query.Get("only")
	subject := name
	if kind == "call" {
		subject = adminapi.CallerOf(query)
	}
	if namespace, _, _ := strings.Cut(subject, "/"); only != "" && kind != "service" && namespace != only {
		return nil, fmt.Errorf("%q is not in namespace %s", subject, only)
	}
	r := e.newRestriction(only)
	finish := func(out *Explanation) {
		out.leadWithFailures()
		if query.Get(adminapi.HighlightsParam) == "true" {
			out.setHighlights()
		}
	}
	respond := func(out *Explanation, err error) (any, error) {
		if err != nil {
			return nil, r.applyToError(err)
		}
		r.apply(out)
		finish(out)
		return out, nil
	}
	switch kind {
	case "pod":
		return respond(e.Pod(ctx, name))
	case "workload":
		return respond(e.Workload(ctx, name))
	case "service":
		return respond(e.explainService(name, only), nil)
	}
	call, err := e.traceCall(ctx, query)
	if err != nil {
		return nil, r.applyToError(err)
	}
	r.applyToCall(call)
	call.conclude()
	finish(&call.Explanation)
	return call, nil
}

// restriction redacts other namespaces from an explanation. A whole line is dropped if one of its tags refers to
// another namespace. A nil restriction redacts nothing.
type restriction struct {
	*Explainer
	namespace string
	// others is the set of other namespaces with Services or routes. Namespaces with pods are looked up on demand.
	others map[string]bool
}

func (e *Explainer) newRestriction(namespace string) *restriction {
	if namespace == "" {
		return nil
	}
	r := &restriction{Explainer: e, namespace: namespace, others: map[string]bool{}}
	for _, s := range e.Directory.ServiceNames() {
		r.others[s.Namespace] = true
	}
	for _, route := range e.Directory.Routes() {
		r.others[route.Namespace] = true
	}
	delete(r.others, namespace)
	return r
}

const hiddenReason = "the reason involves other namespaces that you cannot access"

// apply redacts the explanation of an object in the namespace.
func (r *restriction) apply(e *Explanation) {
	if r == nil {
		return
	}
	e.Namespace = r.namespace
	e.Facts = slices.DeleteFunc(e.Facts, func(f taggedFact) bool { return r.hides(f.says) })
	if r.hides(e.Verdict) {
		e.Verdict = hiddenReason
	}
}

func (r *restriction) applyToError(err error) error {
	if r != nil && r.hides(mention(err)) {
		return fmt.Errorf("not found in namespace %s", r.namespace)
	}
	return err
}

// applyToCall redacts the explanation of a call. Its facts run from the caller to the destination, so once a fact
// mentions another namespace, the call has left this one and all later facts are dropped.
func (r *restriction) applyToCall(c *Call) {
	if r == nil {
		return
	}
	leaves := false // the call leaves the namespace
	c.Namespace = r.namespace
	c.Facts = slices.DeleteFunc(c.Facts, func(f taggedFact) bool {
		leaves = leaves || !f.isAside && r.isForeign(f.says)
		return leaves || r.hides(f.says)
	})
	if leaves && c.isTargetFailing {
		c.Failing = ""
	}
	isOwn := func(object string) bool { return strings.HasPrefix(object, r.namespace+"/") }
	c.Endpoints = slices.DeleteFunc(c.Endpoints, func(ep resources.EndpointView) bool { return !isOwn(ep.Pod) && (leaves || ep.Pod != "") })
	c.Absent = slices.DeleteFunc(c.Absent, func(p taggedAbsentPod) bool { return !isOwn(p.Pod) || r.hides(p.why) })
	c.Shares = slices.DeleteFunc(c.Shares, func(s taggedShare) bool {
		return !isOwn(s.Service) && (leaves || s.Service != "") || r.hides(s.why)
	})
	c.Decisions = slices.DeleteFunc(c.Decisions, func(d decision) bool {
		return leaves || d.Namespace != r.namespace || r.hides(d.says)
	})
	if c.Reported != nil && c.Reported.LastFailed != nil {
		if last := c.Reported.LastFailed; last.Callee.Namespace != "" && last.Callee.Namespace != r.namespace || r.hides(describeCall(last)) {
			c.Reported.LastFailed = nil
		}
	}
	for _, text := range []*phrase{&c.Route, &c.Cause, &c.Do.phrase} {
		if leaves || r.hides(*text) {
			*text = ""
		}
	}
	if c.Observed != nil && (leaves || r.hides(c.Observed.Cause+c.Observed.Do)) {
		c.Observed = &observedCause{}
	}
	if leaves || r.hides(clusterName(c.Cluster)) {
		c.Cluster = ""
	}
	if c.isAuthorityReported && r.hides(relayed(c.Authority)) {
		c.Authority = ""
	}
	// The caller sees the message anyway, so it may name the Service that the request itself names.
	if r.hides(c.Message) && !r.isForeignHost(c.Authority) {
		c.Message = ""
	}
	if leaves && c.Code == codeOK {
		c.Cause = "the destination is in another namespace that you cannot access"
	}
	c.Cause = cmp.Or(c.Cause, hiddenReason)
}

// hides reports whether a phrase mentions another namespace, or quotes a word that may be one.
func (r *restriction) hides(p phrase) bool {
	for kind, value := range p.tags() {
		if kind == tagQuoted && slices.ContainsFunc(words(value), func(word string) bool {
			return slices.ContainsFunc(strings.Split(strings.Trim(word, ".:/"), "/"), r.isOtherNamespace)
		}) {
			return true
		}
	}
	return r.isForeign(p)
}

// isForeign reports whether a phrase mentions another namespace or one of its objects.
func (r *restriction) isForeign(p phrase) bool {
	for kind, value := range p.tags() {
		if kind == tagNamespace && value != r.namespace ||
			kind != tagNamespace && slices.ContainsFunc(words(value), r.isForeignObject) {
			return true
		}
	}
	return false
}

// words splits text at the characters that no name or address contains.
func words(text string) []string {
	return strings.FieldsFunc(text, func(c rune) bool {
		return !unicode.IsLetter(c) && !unicode.IsDigit(c) && !strings.ContainsRune("-_./:[]", c)
	})
}

// isForeignObject reports whether a word identifies an object in another namespace.
func (r *restriction) isForeignObject(word string) bool {
	isPath := strings.HasPrefix(word, "/") // of a request or a file
	word = strings.Trim(word, ".:/")
	if key, err := nodecache.ParseOwnerKey(word); err == nil {
		if o := r.Directory.Owner(key); o != nil {
			return o.Workload.Namespace != r.namespace
		}
	}
	parts := strings.Split(word, "/")
	return !isPath && slices.ContainsFunc(parts[:len(parts)-1], r.isOtherNamespace) ||
		slices.ContainsFunc(parts, r.isForeignAddress) || slices.ContainsFunc(parts, r.isForeignHost)
}

func (r *restriction) isOtherNamespace(name string) bool {
	return name != "" && name != r.namespace &&
		(r.others[name] || len(r.Store.InNamespace(name)) > 0 || len(r.Directory.Retained(name)) > 0)
}

// isForeignAddress reports whether a word is the address of a pod or Service of another namespace, with or
// without a port.
func (r *restriction) isForeignAddress(word string) bool {
	addr, err := netip.ParseAddr(strings.Trim(word, "[]"))
	if err != nil {
		to, err := netip.ParseAddrPort(word)
		if err != nil {
			return false
		}
		addr = to.Addr()
	}
	if pod := r.Store.At(addr); pod != nil {
		return pod.Namespace != r.namespace
	}
	service, ok := r.Directory.ServiceAt(addr)
	return ok && service.Namespace != r.namespace
}

// isForeignHost reports whether a word is the DNS name of a Service in another namespace, or of a pod behind it. The
// Service must exist, because gRPC service names also contain dots and may include a namespace's name.
func (r *restriction) isForeignHost(word string) bool {
	host, _, _ := strings.Cut(word, ":")
	labels := strings.Split(host, ".")
	for i := 1; i < min(len(labels), 3); i++ {
		if labels[i] != r.namespace && r.others[labels[i]] && r.Directory.Service(nodecache.Name{Namespace: labels[i], Name: labels[i-1]}) != nil {
			return true
		}
	}
	return false
}
