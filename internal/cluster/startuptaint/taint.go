// Package startuptaint removes the taint that keeps pods off a node until its agent is ready.
package startuptaint

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Register nodes with a taint of either key to delay scheduling until the agent is ready.
const (
	// Key is the original key of the startup taint.
	Key = "fingerpost.dev/agent-not-ready"
	// AutoscalerKey has the prefix by which Cluster Autoscaler recognizes a temporary taint.
	AutoscalerKey = "startup-taint.cluster-autoscaler.kubernetes.io/fingerpost-agent-not-ready"
)

// Keys lists all keys of the startup taint, the recommended one first.
var Keys = []string{AutoscalerKey, Key}

// taintedNode has the node fields that [Remove] reads and writes. Taints stay raw JSON, to preserve fields of later
// Kubernetes releases.
type taintedNode struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Spec struct {
		Taints []json.RawMessage `json:"taints"`
	} `json:"spec"`
}

// Remove removes all taints with one of [Keys] from the node, and reports whether there were any. Errors are single
// lines. If the node was modified concurrently, Remove fails and can be retried.
func Remove(ctx context.Context, client rest.Interface, node string) (removed bool, err error) {
	path := []string{"/api/v1/nodes", node}
	text, err := client.Get().AbsPath(path...).Do(ctx).Raw()
	if err != nil {
		return false, taintError(node, err)
	}
	var n taintedNode
	if err := json.Unmarshal(text, &n); err != nil {
		return false, fmt.Errorf("failed to read node %s: %w", node, err)
	}
	remaining := slices.DeleteFunc(slices.Clone(n.Spec.Taints), func(raw json.RawMessage) bool {
		var t corev1.Taint
		return json.Unmarshal(raw, &t) == nil && slices.Contains(Keys, t.Key)
	})
	if len(remaining) == len(n.Spec.Taints) {
		return false, nil
	}
	// A merge patch replaces the whole list. The resourceVersion makes the API server reject it if the list has
	// changed.
	n.Spec.Taints = remaining
	patch, err := json.Marshal(n)
	if err != nil {
		return false, err
	}
	if err := client.Patch(types.MergePatchType).AbsPath(path...).Body(patch).Do(ctx).Error(); err != nil {
		return false, taintError(node, err)
	}
	return true, nil
}

func taintError(node string, err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("no RBAC permission to remove the startup taint from node %s: "+
			"set startupTaint.enabled=true, or apply the startup-taint kustomize component: %s", node, format.OneLine(err))
	}
	return fmt.Errorf("failed to remove the startup taint from node %s: %s", node, format.OneLine(err))
}
