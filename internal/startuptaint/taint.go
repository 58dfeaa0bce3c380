// Package startuptaint removes the taint with which a node waits for its agent.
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

	"github.com/fingerpost/fingerpost/internal/format"
)

// Key is the key of a taint with which a node can be registered, so that no pod
// is scheduled on it before its agent is ready.
const Key = "fingerpost.dev/agent-not-ready"

// taintedNode has the fields of a node that [Remove] reads and writes. Taints
// stay encoded, so that fields of later Kubernetes releases are not lost.
type taintedNode struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Spec struct {
		Taints []json.RawMessage `json:"taints"`
	} `json:"spec"`
}

// Remove removes each taint with the key [Key] from the node, and
// reports whether there was one. The error has one line. If the node was changed
// meanwhile, the next attempt can succeed.
func Remove(ctx context.Context, client rest.Interface, node string) (removed bool, err error) {
	path := []string{"/api/v1/nodes", node}
	text, err := client.Get().AbsPath(path...).Do(ctx).Raw()
	if err != nil {
		return false, taintError(node, err)
	}
	var n taintedNode
	if err := json.Unmarshal(text, &n); err != nil {
		return false, fmt.Errorf("node %s cannot be read: %w", node, err)
	}
	remaining := slices.DeleteFunc(slices.Clone(n.Spec.Taints), func(raw json.RawMessage) bool {
		var t corev1.Taint
		return json.Unmarshal(raw, &t) == nil && t.Key == Key
	})
	if len(remaining) == len(n.Spec.Taints) {
		return false, nil
	}
	// A merge patch replaces the whole list. Because of the resourceVersion the API server
	// refuses it if the list has changed.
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
		return fmt.Errorf("no right to take the taint %s off node %s: apply the component startup-taint of the manifests: %s", Key, node, format.OneLine(err))
	}
	return fmt.Errorf("taint %s of node %s: %s", Key, node, format.OneLine(err))
}
