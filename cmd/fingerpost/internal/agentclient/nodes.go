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
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

// kubernetesNode holds the fields of a Node that are decoded.
type kubernetesNode struct {
	Metadata metav1.ObjectMeta
	Status   struct{ Conditions []corev1.NodeCondition }
}

// addKubernetesNodes merges node status from the API server into the agents' rows, and adds nodes that no agent knows.
// Agents infer node status only from pods, which is what users see if they cannot list nodes.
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
		c.print(fmt.Sprintf("failed to list nodes, so their Kubernetes status is inferred from pods: %v", err))
	}
	slices.SortFunc(rows, func(a, b nodeRow) int { return cmp.Compare(a.Value.Name, b.Value.Name) })
	for i, row := range rows {
		if rows[i].JSON, err = adminapi.Override(row.JSON, row.Value); err != nil {
			return nil, err
		}
	}
	return json.Marshal(rows)
}

// readiness returns a node's Ready state and its last transition time. As in kubectl get nodes, an Unknown condition
// counts as NotReady. The state is empty for a new node that has no Ready condition yet.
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
