//go:build linux

package agent

import (
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/internal/sidecars/priority"
	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// newPriority creates the controller of the sidecars' CPU weights. It returns nil if the component is off.
func (a *Agent) newPriority() *priority.Controller {
	state := health.OK
	switch {
	case !a.config.SidecarPriority:
		state = health.Off(health.Disabled, "switched off (--sidecar-priority is not set)")
	case a.config.NoIdentity:
		state = health.Off(health.Dependency, "requires caller identity, which is disabled (--identity=false)")
	case a.config.Source != "kube":
		state = health.Off(health.Dependency, "not available with a file source")
	}
	a.health.Set(health.Priority, state)
	if state.IsOff() {
		return nil
	}
	return priority.New(priority.Options{
		Read:    a.readPod,
		Current: a.unfinishedPod,
		Warn:    func(pod *nodecache.Pod, p Problem) { a.warnPod(pod, p, p.Detail) },
		Health:  a.health,
		Logger:  a.log,
	})
}

// prioritize passes the pod of a new client to the controller, if the client is an authenticated Envoy on this node.
func (a *Agent) prioritize(node *corev3.Node, caller ads.Caller) {
	if a.priority == nil || grpclibrary.IsProxyless(node) {
		return
	}
	namespace, name, _ := strings.Cut(caller.Pod, "/")
	if pod := a.localPod(namespace, name); pod != nil {
		a.priority.Add(pod)
	}
}

// unfinishedPod returns the latest state of a pod, or nil if it is gone or has finished.
func (a *Agent) unfinishedPod(pod *nodecache.Pod) *nodecache.Pod {
	current := a.store.Pod(pod.Namespace, pod.Name)
	if current == nil || current.UID != pod.UID || podrecord.HasFinished(&current.Pod) {
		return nil
	}
	return &current.Pod
}
