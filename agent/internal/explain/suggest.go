//go:build linux

package explain

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// closestHost returns the Service that a caller in the namespace most likely meant by host, and its host name from that
// namespace. It prefers an exact match, then the same name in another namespace, then a similar name. Both results are
// empty if there is no match.
func closestHost(host, namespace string, services []nodecache.Name) (string, nodecache.Name) {
	service, rest, _ := strings.Cut(strings.ToLower(host), ".")
	of, _, _ := strings.Cut(rest, ".")
	of = cmp.Or(of, namespace)
	hostOf := func(s nodecache.Name) (string, nodecache.Name) {
		if s.Namespace == namespace {
			return s.Name, s
		}
		return s.Name + "." + s.Namespace, s
	}
	if own := (nodecache.Name{Namespace: of, Name: service}); slices.Contains(services, own) {
		return hostOf(own)
	}
	slices.SortFunc(services, func(a, b nodecache.Name) int { return cmp.Compare(a.String(), b.String()) })
	var similar []string
	for _, s := range services {
		switch {
		case s.Name == service:
			return hostOf(s)
		case s.Namespace == of:
			similar = append(similar, s.Name)
		}
	}
	if name := suggest.Closest(service, similar); name != "" {
		return hostOf(nodecache.Name{Namespace: of, Name: name})
	}
	return "", nodecache.Name{}
}

// similarTo returns candidate names for a misspelled NAMESPACE/NAME. If the namespace has no pods, they come from the
// namespace with the closest name.
func (e *Explainer) similarTo(id string, nameOf func(*kube.Record) string) []string {
	namespace, _, _ := strings.Cut(id, "/")
	records := e.Store.InNamespace(namespace)
	if len(records) == 0 {
		var namespaces []string
		for _, s := range e.Directory.ServiceNames() {
			namespaces = append(namespaces, s.Namespace)
		}
		for _, o := range e.Directory.Owners() {
			namespaces = append(namespaces, o.Workload.Namespace)
		}
		records = e.Store.InNamespace(suggest.Closest(namespace, namespaces))
	}
	var names []string
	for _, r := range records {
		names = append(names, r.Namespace+"/"+nameOf(r))
	}
	return names
}

// closestPod returns the pod that a selector was most likely meant to match, and the labels that differ. Every selector
// label must match or nearly match, so labels shared by a whole application are not enough. Both results are empty if
// there is no such pod.
func closestPod(selector labels.Set, pods []metav1.PartialObjectMetadata) (pod, has string) {
	best := -1
	for i := range pods {
		equal := 0
		var differ []string
		for _, key := range slices.Sorted(maps.Keys(selector)) {
			if pods[i].Labels[key] == selector[key] {
				equal++
			} else if label := closestLabel(key, selector[key], pods[i].Labels); label != "" {
				differ = append(differ, label)
			}
		}
		if equal+len(differ) == len(selector) && equal > best {
			best, pod, has = equal, pods[i].Name, strings.Join(differ, ", ")
		}
	}
	return pod, has
}

// closestLabel returns a label that nearly matches key=value: a misspelling or substring of the value, or the same
// value under another key. It returns "" if there is none.
func closestLabel(key, value string, of map[string]string) string {
	if has := of[key]; has != "" && (suggest.Closest(value, []string{has}) != "" || strings.Contains(has, value) || strings.Contains(value, has)) {
		return key + "=" + has
	}
	for _, other := range slices.Sorted(maps.Keys(of)) {
		if of[other] == value {
			return other + "=" + value
		}
	}
	return ""
}
