package agentclient

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/nodestatus"
)

// kubernetesNode has what is read of a node in Kubernetes.
type kubernetesNode struct {
	Metadata metav1.ObjectMeta
	Status   struct{ Conditions []corev1.NodeCondition }
}

// addKubernetesNodes puts what the API server says of nodes into the agents' rows, and adds the nodes that no agent knows.
// Agents know it from pods alone, and that is what a user sees who may not list nodes.
func (c *cluster) addKubernetesNodes(ctx context.Context, body []byte) ([]byte, error) {
	type nodeRow = adminapi.Raw[nodestatus.Node]
	rows, err := adminapi.Decode[[]nodeRow](body)
	if err != nil {
		return nil, err
	}
	err = kubeclient.Each(ctx, c.api, "/api/v1/nodes", "", func(n *kubernetesNode) {
		i := slices.IndexFunc(rows, func(r nodeRow) bool { return r.Value.Name == n.Metadata.Name })
		if i < 0 {
			i = len(rows)
			rows = append(rows, nodeRow{Value: nodestatus.New(n.Metadata.Name)})
		}
		row := &rows[i].Value
		row.Zone = cmp.Or(row.Zone, n.Metadata.Labels[corev1.LabelTopologyZone])
		if state, since := readiness(n.Status.Conditions); state != "" {
			row.Kubernetes, row.KubernetesSince = state, since
		}
		row.Conclude()
	})
	switch {
	case kubeclient.Code(err) == http.StatusForbidden:
	case err != nil:
		c.say(fmt.Sprintf("what Kubernetes says of the nodes is taken from pods: list nodes: %v", err))
	}
	slices.SortFunc(rows, func(a, b nodeRow) int { return cmp.Compare(a.Value.Name, b.Value.Name) })
	for i, row := range rows {
		if rows[i].JSON, err = adminapi.Override(row.JSON, row.Value); err != nil {
			return nil, err
		}
	}
	return json.Marshal(rows)
}

// readiness returns whether a node with these conditions is Ready, and since when. A node whose kubelet is not heard of is
// NotReady, as in kubectl get nodes. A new node has no such condition yet; then the state is empty.
func readiness(conditions []corev1.NodeCondition) (state string, since *time.Time) {
	for _, condition := range conditions {
		if condition.Type != corev1.NodeReady {
			continue
		}
		if !condition.LastTransitionTime.IsZero() {
			at := condition.LastTransitionTime.UTC()
			since = &at
		}
		if condition.Status == corev1.ConditionTrue {
			return nodestatus.Ready, since
		}
		return nodestatus.NotReady, since
	}
	return "", nil
}
