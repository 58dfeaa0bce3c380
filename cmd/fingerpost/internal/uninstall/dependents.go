package uninstall

import (
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/dependents"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// Dependents returns the sorted names of the workloads whose pods are clients of the agents in a namespace. It needs only
// the permission to list pods.
func Dependents(ctx context.Context, api *kubeclient.Client, agents string) ([]string, error) {
	names := map[string]bool{}
	err := kubeclient.Each(ctx, api, "/api/v1/pods", "", func(p *corev1.Pod) {
		if dependents.Is(p, agents) {
			names[dependents.WorkloadName(p)] = true
		}
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list pods: %w", err)
	}
	return slices.Sorted(maps.Keys(names)), nil
}
