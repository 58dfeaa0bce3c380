package view

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// hidden replaces text that refers to another namespace.
const hidden = "(redacted: refers to another namespace)"

// redactProxy removes other namespaces from a row of [adminapi.Proxies]. It drops unknown fields on purpose, because a
// field of a newer agent could reveal another namespace.
func redactProxy(row json.RawMessage, namespace string) (json.RawMessage, error) {
	p, err := adminapi.Decode[struct {
		Agent string `json:"agent,omitempty"`
		agent.ProxyView
	}](row)
	if err != nil {
		return nil, err
	}
	hideOtherNamespaces(&p.ProxyView, namespace)
	return json.Marshal(p)
}

// hideOtherNamespaces removes references to other namespaces' resources from a client's row.
func hideOtherNamespaces(p *agent.ProxyView, namespace string) {
	hide := func(text *string) {
		if mentionsOtherNamespace(*text, namespace) {
			*text = hidden
		}
	}
	p.Upstreams = slices.DeleteFunc(p.Upstreams, func(c ads.InitialCluster) bool { return !isOwnResource(c.Cluster, namespace) })
	p.Unmarked = slices.DeleteFunc(p.Unmarked, func(u agent.UnmarkedPortView) bool { return u.Namespace != namespace })
	p.Detected = slices.DeleteFunc(p.Detected, func(d agent.DetectedPortView) bool { return d.Namespace != namespace })
	for i, problem := range p.Problems {
		if problem.Service != "" && !adminapi.InNamespace(problem.Service, namespace) {
			p.Problems[i] = problem.Generic()
		}
		hide(&p.Problems[i].Quote)
	}
	hide(&p.State)
	hide(&p.Identity.Reason)
	hide(&p.Calls.Reason)
	for i := range p.Warnings {
		hide(&p.Warnings[i])
	}
	for name, t := range p.Types {
		if t.Nack != nil {
			hide(&t.Nack.Error)
		}
		t.Withheld = slices.DeleteFunc(t.Withheld, func(w ads.Withheld) bool { return !isOwnResource(w.Name, namespace) })
		for i := range t.Withheld {
			hide(&t.Withheld[i].Error)
		}
		p.Types[name] = t
	}
}

// isOwnResource reports whether an xDS resource name reveals nothing about other namespaces. docs/internals/xds.md
// lists the name formats.
func isOwnResource(name, namespace string) bool {
	first, rest, isPath := strings.Cut(name, "/")
	switch {
	case !isPath:
		return isOwnAuthority(name, namespace)
	case first == "at":
		authority, _, _ := strings.Cut(rest, "/")
		return isOwnAuthority(authority, namespace)
	case first == "to": // the number of a destination
		return true
	case first == "backend":
		first, _, _ = strings.Cut(rest, "/")
	}
	return first == namespace
}

// isOwnAuthority reports whether an authority, as resolved by clients in the namespace, refers to that namespace.
func isOwnAuthority(authority, namespace string) bool {
	host, _, _ := strings.Cut(authority, ":")
	labels := strings.Split(host, ".")
	return !isAddress(authority) && (len(labels) == 1 || labels[1] == namespace)
}

func isAddress(word string) bool {
	_, err := netip.ParseAddr(strings.Trim(word, "[]"))
	if err != nil {
		_, err = netip.ParseAddrPort(word)
	}
	return err == nil
}

// mentionsOtherNamespace reports whether text contains an IP address, or a path that may start with another namespace. Namespace
// names contain no dots.
func mentionsOtherNamespace(text, namespace string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" ,;()'\"", r) }), func(word string) bool {
		word = strings.Trim(word, ".:")
		first, _, isPath := strings.Cut(word, "/")
		return isAddress(word) || isPath && !strings.Contains(first, ".") && !isOwnResource(word, namespace)
	})
}
