package authz

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestBothKindsSelectARollout(t *testing.T) {
	m := PodMetadata{
		Name: "cart-7d9c5f6b8-k8w2p", GenerateName: "cart-7d9c5f6b8-",
		OwnerKind: "ReplicaSet", OwnerName: "cart-7d9c5f6b8", TemplateHash: "7d9c5f6b8",
	}
	pod := &nodecache.Pod{Common: &nodecache.Common{}}
	pod.Origin, pod.PossibleOrigins, pod.Adopter = m.Origin()
	for target, want := range map[string]Result{
		"Rollout/cart": Refused, "Deployment/cart": Refused, "Rollout/web": Allowed, "StatefulSet/cart": Allowed,
	} {
		rules := Rules{New("shop", "deny", ModeEnforce, TargetOf(target))}
		if got, _ := rules.OfPod(pod).Decide(Call{}); got != want {
			t.Errorf("with a policy for %s, a call is %s, want %s", target, got, want)
		}
	}
}
