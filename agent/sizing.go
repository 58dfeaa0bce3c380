//go:build linux

package agent

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/sidecars/sizing"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// newSizing creates the monitor of the sidecars' resource usage.
func (a *Agent) newSizing() *sizing.Monitor {
	return sizing.New(sizing.Options{
		Read: a.readPod,
		Exists: func(pod *nodecache.Pod) bool {
			current := a.localPod(pod.Namespace, pod.Name)
			return current != nil && current.UID == pod.UID
		},
		Warn: func(pod *nodecache.Pod, message string) {
			a.writer.Say(report.PodWarning(pod, wellknown.ReasonUndersized, message))
		},
		Logger:  a.log,
		Metrics: a.registry,
	})
}

// observeUsage passes the report of a pod ("namespace/name") to the monitor, which needs an API server.
func (a *Agent) observeUsage(id string, calls, memory uint64) {
	namespace, name, _ := strings.Cut(id, "/")
	if pod := a.localPod(namespace, name); pod != nil && a.writer != nil {
		a.sizing.Observe(pod, calls, memory)
	}
}

// localPod returns a pod on this node, or nil if it is unknown or on another node.
func (a *Agent) localPod(namespace, name string) *nodecache.Pod {
	pod := a.store.Pod(namespace, name)
	if pod == nil || pod.Node != a.config.nodeName() {
		return nil
	}
	return &pod.Pod
}

// readPod reads a pod from the API server's cache.
func (a *Agent) readPod(ctx context.Context, pod *nodecache.Pod) (*corev1.Pod, error) {
	config, err := a.config.restConfig()
	if err != nil {
		return nil, err
	}
	client, err := kubeclient.New(config)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	path, current := "/api/v1/namespaces/"+pod.Namespace+"/pods/"+pod.Name, &corev1.Pod{}
	return current, client.Send(ctx, http.MethodGet, path, url.Values{"resourceVersion": {"0"}}, nil, current)
}

// addSizingState adds a component while any sidecar is undersized.
func (a *Agent) addSizingState(states map[string]health.State) {
	if n := a.sizing.Undersized(); n > 0 {
		states[health.Sizing] = health.On(health.Degraded,
			format.Plural(n, "sidecar")+" with usage above the CPU or memory request; see the Events "+wellknown.ReasonUndersized)
	}
}
