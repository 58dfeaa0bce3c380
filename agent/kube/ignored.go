package kube

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// warning is a log line about an object's ignored labels and annotations.
type warning struct {
	text, kind, object string
	report             *corev1.ObjectReference // the object to report, or nil
}

// ReportIgnored sets a function that is called when a Service, namespace or route gets labels or annotations that have
// no effect. The directory has the messages for pods. f must not block. ReportIgnored must be called before the store is
// used.
func (s *Store) ReportIgnored(f func(object corev1.ObjectReference, message string)) {
	s.reportIgnored = f
	s.routes.OnIgnored(func(o *gateway.Object) {
		if f != nil {
			f(corev1.ObjectReference{
				APIVersion: gateway.Group + "/" + o.APIVersion, Kind: o.Kind,
				Namespace: o.Namespace, Name: o.Route.Name, UID: types.UID(o.UID),
			}, o.Route.Ignored)
		}
	})
}

// warnOfPod queues warnings for the pod's ignored labels and annotations, once per workload. updateMu must be held.
func (s *Store) warnOfPod(r *podrecord.Pod) {
	if len(r.Ignored) > 0 {
		old := s.Pod(r.Namespace, r.Name)
		for _, text := range r.Ignored {
			if old == nil || !slices.Contains(old.Ignored, text) {
				s.warnOnce(r.Namespace+"/"+r.Workload.String(), warning{text: text, kind: "pod", object: r.String()})
			}
		}
	}
	if err := s.agents.check(r); err != nil {
		s.warnOnce("", warning{text: err.Error(), kind: "pod", object: r.String()})
	}
}

// warnOfService is like warnOfPod.
func (s *Store) warnOfService(svc *nodecache.KubeService) {
	if svc.Ignored != "" {
		s.warnOnce(svc.String()+svc.UID, warning{svc.Ignored, "service", svc.String(), &corev1.ObjectReference{
			APIVersion: "v1", Kind: "Service", Namespace: svc.Namespace, Name: svc.Name, UID: types.UID(svc.UID),
		}})
	}
}

// warnOfNamespace is like warnOfPod. The reference has a namespace, so that the Event is stored where its users look.
func (s *Store) warnOfNamespace(name, uid, ignored string) {
	if ignored != "" {
		s.warnOnce(name+uid, warning{ignored, "namespace", name, &corev1.ObjectReference{
			APIVersion: "v1", Kind: "Namespace", Namespace: name, Name: name, UID: types.UID(uid),
		}})
	}
}

// warnOnce queues a warning, unless the same text was already logged for the subject. updateMu must be held.
func (s *Store) warnOnce(subject string, w warning) {
	const maxRemembered = 1024
	key := subject + " " + w.text
	if _, known := s.loggedWarnings[key]; known {
		return
	}
	if len(s.loggedWarnings) >= maxRemembered {
		clear(s.loggedWarnings)
	}
	s.loggedWarnings[key] = struct{}{}
	s.pendingWarnings = append(s.pendingWarnings, w)
}

// unlockAndLog releases updateMu, and then logs and reports the warnings.
func (s *Store) unlockAndLog() {
	warnings := s.pendingWarnings
	s.pendingWarnings = nil
	s.updateMu.Unlock()
	for _, w := range warnings {
		s.log.Warn(w.text, w.kind, w.object)
		if w.report != nil && s.reportIgnored != nil {
			s.reportIgnored(*w.report, w.text)
		}
	}
}
