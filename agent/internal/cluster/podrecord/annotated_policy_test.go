package podrecord_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestPolicyAnnotations(t *testing.T) {
	var manyMethods []string
	for i := range 65 {
		manyMethods = append(manyMethods, fmt.Sprint("a.A/M", i))
	}
	for _, c := range []struct {
		annotation, value string
		want              nodecache.Policy
		ignored           string
	}{
		{annotations.RetryOn, "unavailable, connect-failure,unavailable", nodecache.Policy{RetryOn: "connect-failure,unavailable"}, ""},
		{annotations.RetryOn, "connect-failure,5xx", nodecache.Policy{}, `"5xx": must be one of connect-failure`},
		{annotations.RetryOn, "", nodecache.Policy{}, `"": must be one of`},
		{annotations.NumRetries, "3", nodecache.Policy{Retries: 3}, ""},
		{annotations.NumRetries, "0", nodecache.Policy{NoRetries: true}, ""},
		{annotations.NumRetries, "11", nodecache.Policy{}, "between 0 and 10"},
		{annotations.NumRetries, "-1", nodecache.Policy{}, "between 0 and 10"},
		{annotations.RetryBudget, "50%", nodecache.Policy{RetryBudget: 50}, ""},
		{annotations.RetryBudget, "100", nodecache.Policy{RetryBudget: 100}, ""},
		{annotations.RetryBudget, "0", nodecache.Policy{}, "between 1 and 100"},
		{annotations.MaxRequests, " 100 ", nodecache.Policy{MaxRequests: 100}, ""},
		{annotations.MaxRequests, "4294967296", nodecache.Policy{}, "between 1 and 4294967295"},
		{annotations.MaxRequests, "0", nodecache.Policy{}, "between 1 and"},
		{annotations.ConnectTimeout, "2s", nodecache.Policy{ConnectTimeout: 2 * time.Second}, ""},
		{annotations.ConnectTimeout, "2", nodecache.Policy{}, "as 1.5s"},
		{annotations.ConnectTimeout, "2m", nodecache.Policy{}, "between 1ms and 1m0s"},
		{annotations.Keepalive, "1s", nodecache.Policy{Keepalive: time.Second}, ""},
		{annotations.Keepalive, "100ms", nodecache.Policy{}, "between 1s and 1h0m0s"},
		{annotations.OutlierDetection, "off", nodecache.Policy{NoOutliers: true}, ""},
		{annotations.OutlierDetection, "2", nodecache.Policy{OutlierFailures: 2}, ""},
		{annotations.OutlierDetection, "on", nodecache.Policy{}, `must be "off" or`},
		{annotations.LoadBalancer, "adaptive", nodecache.Policy{}, ""},
		{annotations.LoadBalancer, "round-robin", nodecache.Policy{RoundRobin: true}, ""},
		{annotations.LoadBalancer, "hash: X-User_1.id", nodecache.Policy{HashKey: "x-user_1.id"}, ""},
		{annotations.LoadBalancer, "hash", nodecache.Policy{}, `must be "adaptive", "round-robin" or "hash:`},
		{annotations.LoadBalancer, "hash:", nodecache.Policy{}, "1 to 128 letters"},
		{annotations.LoadBalancer, "hash::path", nodecache.Policy{}, "1 to 128 letters"},
		{annotations.LoadBalancer, "hash:" + strings.Repeat("k", 129), nodecache.Policy{}, "1 to 128 letters"},
		{annotations.LoadBalancer, "hash:user-bin", nodecache.Policy{}, "binary metadata cannot be hashed"},
		{annotations.SlowStart, "30s", nodecache.Policy{SlowStart: 30 * time.Second}, ""},
		{annotations.SlowStart, "500ms", nodecache.Policy{}, "between 1s and 1h0m0s"},
		{annotations.LoadShedding, "true", nodecache.Policy{LoadShedding: true}, ""},
		{annotations.LoadShedding, "on", nodecache.Policy{}, `must be "true" or "false"`},
		{annotations.HedgeDelay, "20ms", nodecache.Policy{HedgeDelay: 20 * time.Millisecond}, ""},
		{annotations.HedgeDelay, "0s", nodecache.Policy{}, "between 1ms and 1m0s"},
		{annotations.IdempotentMethods, "b.B/*, /a.A/Get,a.A/Get", nodecache.Policy{IdempotentMethods: "a.A/Get,b.B/*"}, ""},
		{annotations.IdempotentMethods, "a.A/Get,a.A", nodecache.Policy{}, `invalid method "a.A"`},
		{annotations.IdempotentMethods, "a.A/Get*", nodecache.Policy{}, `invalid method "a.A/Get*"`},
		{annotations.IdempotentMethods, "", nodecache.Policy{}, `invalid method ""`},
		{annotations.IdempotentMethods, "a.A/" + strings.Repeat("m", 252), nodecache.Policy{}, "longer than 255"},
		{annotations.IdempotentMethods, strings.Join(manyMethods, ","), nodecache.Policy{}, "more than 64 methods"},
	} {
		pod := podtest.ServingPod("a", "u-a", "192.0.2.1")
		pod.Annotations = map[string]string{c.annotation: c.value, annotations.GRPCPort: "9090"}
		r := podrecord.Convert(pod)
		var got nodecache.Policy
		if r.Policy != nil {
			got = *r.Policy
		}
		if notes := strings.Join(r.Notes(), "\n"); got != c.want || !strings.Contains(notes, c.ignored) || (c.ignored == "") != (notes == "") || len(r.Hints) == 0 {
			t.Errorf("%s: %q: %+v, notes %q; want %+v, %q", c.annotation, c.value, got, notes, c.want, c.ignored)
		}
	}
}

// An invalid annotation does not affect the others.
func TestPolicyAnnotationsCountEachAlone(t *testing.T) {
	annotations := map[string]string{annotations.NumRetries: "x", annotations.Keepalive: "y", annotations.MaxRequests: "7", annotations.Services: "1=pkg.A", annotations.Export: "B"}
	pod := podtest.ServingPod("a", "u-a", "192.0.2.1")
	pod.Annotations = annotations
	r := podrecord.Convert(pod)
	if r.Policy.String() != "max-requests=7" || len(r.Notes()) != 3 {
		t.Errorf("policy %s, notes %q", r.Policy, r.Notes())
	}
	f := podrecord.ConvertService(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}})
	if f.Policy.String() != "max-requests=7" || strings.Count(f.Ignored, "is ignored") != 3 {
		t.Errorf("Service: policy %s, ignored %q", f.Policy, f.Ignored)
	}
}

// There are many pods: a policy is stored once for each owner.
func TestPodsOfAnOwnerShareTheirPolicy(t *testing.T) {
	var rs []*podrecord.Pod
	for i := range 2 {
		pod := podtest.ServingPod(fmt.Sprint("a-", i), fmt.Sprint("u-", i), "192.0.2.1")
		podtest.OwnedBy("ReplicaSet", "a", "rs")(pod)
		pod.Annotations = map[string]string{annotations.MaxRequests: "7"}
		rs = append(rs, podrecord.Convert(pod))
	}
	if rs[0].Policy != rs[1].Policy {
		t.Error("two pods of an owner have a policy each")
	}
	if r := podrecord.Convert(podtest.ServingPod("b", "u-b", "192.0.2.2")); r.Policy != nil || r.Ignored != nil {
		t.Errorf("a pod that says nothing has %+v, %q", r.Policy, r.Ignored)
	}
}
