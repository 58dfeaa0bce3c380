package format

import (
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestDeploymentIsNamedInPlaceOfItsReplicaSets(t *testing.T) {
	for _, row := range [][3]string{
		{"ReplicaSet/cart", "ReplicaSet/cart-7d9c5", "Deployment/cart"},
		{"ReplicaSet/cart", "ReplicaSet/cart", "ReplicaSet/cart"}, // without a Deployment
		{"StatefulSet/db", "StatefulSet/db", "StatefulSet/db"},
	} {
		if got := Workload(row[0], row[1]); got != row[2] {
			t.Errorf("the workload %s of %s is %s, want %s", row[0], row[1], got, row[2])
		}
	}
}

func TestRestartCommandMatchesTheOwnerKind(t *testing.T) {
	const deletePod = "kubectl -n shop delete pod p"
	for _, c := range []struct{ kind, name, owner, revision, want string }{
		{"ReplicaSet", "cart", "cart-7d9c5", "7d9c5", "kubectl -n shop rollout restart deployment/cart"},
		{"ReplicaSet", "cart", "cart-7d9c5", "", `kubectl -n shop patch rollout.argoproj.io/cart --type=merge ` +
			`-p "{\"spec\":{\"restartAt\":\"$(date -u +%FT%TZ)\"}}"`},
		{"ReplicaSet", "cart", "cart", "", deletePod},
		{"ReplicaSet", "cart", "cart", "7d9c5", deletePod},
		{"StatefulSet", "db", "db", "db-5f6", "kubectl -n shop rollout restart statefulset/db"},
		{"DaemonSet", "logs", "logs", "5f6", "kubectl -n shop rollout restart daemonset/logs"},
		{"ReplicationController", "old", "old", "", deletePod},
		{"CloneSet", "web", "web", "5f6", deletePod},
		{"Job", "nightly", "nightly", "", ""},
		{"Workflow", "build", "build", "", ""},
		{"Pod", "p", "p", "", ""},
	} {
		pod := &nodecache.Common{
			Workload:  nodecache.Workload{Namespace: "shop", Kind: c.kind, Name: c.name},
			OwnerName: c.kind + "/" + c.owner,
			Owner:     nodecache.OwnerKey{UID: "u", Revision: c.revision},
		}
		if got := RestartCommand(Manager(pod), "p"); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
