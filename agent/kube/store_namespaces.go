package kube

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Namespaces returns the sorted names of all namespaces. It includes the namespaces of pods and Services, because files
// need no Namespace objects. It scans all pods.
func (s *Store) Namespaces() []string {
	found := map[string]bool{}
	for _, object := range s.namespaceObjects() {
		found[object.Name] = true
	}
	for _, pod := range s.records() {
		found[pod.Namespace] = true
	}
	for _, service := range s.dir.ServiceNames() {
		found[service.Namespace] = true
	}
	return slices.Sorted(maps.Keys(found))
}

// namespaceObjects returns the names of the Namespace objects.
func (s *Store) namespaceObjects() []nodecache.Name {
	s.mu.RLock()
	defer s.mu.RUnlock()
	names := make([]nodecache.Name, 0, len(s.namespaces))
	for ns := range s.namespaces {
		names = append(names, nodecache.Name{Name: ns})
	}
	return names
}

// removeNamespace removes a Namespace object. Any remaining pods get the default settings.
func (s *Store) removeNamespace(namespace string) {
	s.setNamespace(namespace, "", podrecord.Namespace{})
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.namespaces, namespace)
}

// InjectionLabels returns the values of a namespace's labels fingerpost.dev/inject and fingerpost.dev/tls.
func (s *Store) InjectionLabels(namespace string) (inject, tls string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.namespaces[namespace].Inject, s.namespaces[namespace].TLS
}
