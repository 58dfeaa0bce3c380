package podrecord

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

// originPod describes a pod with mTLS. owner is KIND/NAME, or empty.
type originPod struct {
	name, generateName, owner string
	labels                    map[string]string
}

// record returns the pod as an agent reads it from a checkpoint or a relay.
func (p originPod) record(t *testing.T) *Pod {
	t.Helper()
	pod := podtest.ServingPod(p.name, "uid", "192.0.2.1")
	pod.GenerateName, pod.Labels, pod.OwnerReferences = p.generateName, p.labels, nil
	if kind, name, ok := strings.Cut(p.owner, "/"); ok {
		podtest.OwnedBy(kind, name, "owner")(pod)
	}
	pod.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}}}}
	records, err := Decode(Encode([]*Pod{Convert(pod)}))
	if err != nil {
		t.Fatal(err)
	}
	return records[0]
}

// appliedPolicies returns which policies apply to a pod, if there is an enforced one for each target.
func appliedPolicies(pod *Pod, targets ...string) (applied []string) {
	var rules authz.Rules
	for _, target := range targets {
		rules = append(rules, authz.New(pod.Namespace, target, authz.ModeEnforce, authz.TargetOf(target)))
	}
	for _, p := range rules.OfPod(&pod.Pod) {
		applied = append(applied, p.Name)
	}
	return applied
}

func TestPodKeepsItsWorkloadWhenItsOwnerOrLabelsChange(t *testing.T) {
	const hash = "7d9c5f6b8"
	label := func(key, value string) map[string]string { return map[string]string{key: value} }
	long := strings.Repeat("x", 60)
	// The pod keeps its policies in all cases, and its identity as follows.
	const always, withLabels, withOwner = 0, 1, 2
	for _, c := range []struct {
		workload string
		pod      originPod
		keeps    int
	}{
		{"Deployment/cart", originPod{"cart-" + hash + "-x7k2p", "cart-" + hash + "-", "ReplicaSet/cart-" + hash, label(templateHashLabel, hash)}, always},
		{"Deployment/cart", originPod{"cart-" + hash + "-24567", "cart-" + hash + "-", "ReplicaSet/cart-" + hash, label(rolloutsHashLabel, hash)}, always},
		{"Deployment/" + long, originPod{long[:58] + "x7k2p", long + "-" + hash + "-", "ReplicaSet/" + long + "-" + hash, label(templateHashLabel, hash)}, always},
		{"Deployment/restored", originPod{"restored-" + hash + "-x7k2p", "", "ReplicaSet/restored-" + hash, label(templateHashLabel, hash)}, withLabels},
		{"StatefulSet/cart-db", originPod{"cart-db-0", "cart-db-", "StatefulSet/cart-db", label(revisionHashLabel, "cart-db-"+hash)}, always},
		{"StatefulSet/restored", originPod{"restored-12", "", "StatefulSet/restored", label(revisionHashLabel, "restored-"+hash)}, withLabels},
		{"DaemonSet/logs", originPod{"logs-x7k2p", "logs-", "DaemonSet/logs", label(revisionHashLabel, hash)}, withLabels},
		{"Job/migrate", originPod{"migrate-x7k2p", "migrate-", "Job/migrate", label(jobNameLabel, "migrate")}, withLabels},
		{"CronJob/sum", originPod{"sum-29970000-x7k2p", "sum-29970000-", "Job/sum-29970000", label(jobNameLabel, "sum-29970000")}, withLabels},
		{"CronJob/sum", originPod{"sum-29970000-3-x7k2p", "sum-29970000-3-", "Job/sum-29970000", label(jobNameLabel, "sum-29970000")}, withLabels},
		{"ReplicaSet/cart", originPod{"cart-x7k2p", "cart-", "ReplicaSet/cart", nil}, withOwner},
		{"Cluster/pg", originPod{"pg-1", "", "Cluster/pg", nil}, withOwner},
	} {
		for _, owner := range []string{c.pod.owner, "", "ReplicaSet/ads-" + hash, "StatefulSet/ads", "Job/ads"} {
			for _, hasLabels := range []bool{true, false} {
				pod := c.pod
				if pod.owner = owner; !hasLabels {
					pod.labels = nil
				}
				want := c.workload
				if owner != c.pod.owner && (c.keeps == withOwner || c.keeps == withLabels && !hasLabels) {
					want = "Pod/" + pod.name
				}
				r := pod.record(t)
				if got := authz.WorkloadOf(&r.Pod); got != want {
					t.Errorf("%+v belongs to %s, want %s", pod, got, want)
				}
				for _, targets := range [][]string{{c.workload}, {authz.KindNamespace, c.workload}} {
					if got := appliedPolicies(r, append(targets, "Deployment/other")...); !slices.Equal(got, targets) {
						t.Errorf("%+v has the policies %q, want %q", pod, got, targets)
					}
				}
			}
		}
	}
}

func TestPoliciesOfOtherWorkloadsApplyOnlyToUnprotectedPods(t *testing.T) {
	adopted := originPod{"db-0", "db-", "ReplicaSet/cart-7d9c5f6b8", nil}
	adoptedJob := originPod{"sync-x7k2p", "sync-", "ReplicaSet/cart-7d9c5f6b8", nil}
	bare := originPod{name: "cart-x7k2p", generateName: "cart-"}
	const cart = "Deployment/cart"
	for _, c := range []struct {
		pod           originPod
		workload      string
		targets, want []string
	}{
		{adopted, "StatefulSet/db", []string{cart}, []string{cart}},
		{adopted, "StatefulSet/db", []string{cart, "StatefulSet/db"}, []string{"StatefulSet/db"}},
		{adopted, "StatefulSet/db", []string{cart, "Namespace", "Pod/db-0"}, []string{"Namespace", "Pod/db-0"}},
		{originPod{"cart-0", "cart-", "CloneSet/ads", nil}, "StatefulSet/cart", []string{"CloneSet/ads"}, []string{"CloneSet/ads"}},
		{adoptedJob, "Pod/sync-x7k2p", []string{cart}, []string{cart}},
		{adoptedJob, "Pod/sync-x7k2p", []string{cart, "Job/sync"}, []string{"Job/sync"}},
		{adoptedJob, "Pod/sync-x7k2p", []string{cart, "Namespace"}, []string{"Namespace"}},
		{bare, "Pod/cart-x7k2p", []string{cart, "Pod/cart"}, []string{cart}},
		{bare, "Pod/cart-x7k2p", []string{cart, "Pod/cart-x7k2p"}, []string{"Pod/cart-x7k2p"}},
		{originPod{name: "cart-debug"}, "Pod/cart-debug", []string{cart}, nil},
		{originPod{name: "debug", owner: "ReplicaSet/cart-7d9c5f6b8"}, "Pod/debug", []string{cart}, []string{cart}},
		{originPod{name: "cart-db-0", generateName: "cart-db-"}, "StatefulSet/cart-db", []string{cart}, nil},
		{originPod{"cart-0", "cart-", "StatefulSet/cart", nil}, "StatefulSet/cart", []string{cart}, nil},
		{originPod{"launcher-vm-x7k2p", "launcher-vm-", "Machine/vm", nil}, "Machine/vm", []string{cart}, nil},
		{originPod{name: "etcd-node", owner: "Node/node"}, "Pod/etcd-node", []string{"Node/node"}, nil},
	} {
		r := c.pod.record(t)
		if got := authz.WorkloadOf(&r.Pod); got != c.workload {
			t.Errorf("%+v belongs to %s, want %s", c.pod, got, c.workload)
		}
		if got := appliedPolicies(r, c.targets...); !slices.Equal(got, c.want) {
			t.Errorf("of %q, %+v has the policies %q, want %q", c.targets, c.pod, got, c.want)
		}
	}
}
