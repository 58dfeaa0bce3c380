package podtest

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Cached returns a serving pod as a directory holds it: on node n1, in namespace prod, and owned by a ReplicaSet with
// the workload's name. The pod's name is also its UID.
func Cached(name, workload string, owner nodecache.OwnerKey, addr netip.Addr, grpcPorts ...uint16) *nodecache.Pod {
	pod := &nodecache.Pod{
		UID:   name,
		Name:  name,
		Node:  "n1",
		State: nodecache.Serving,
		Addr:  addr,
		Common: &nodecache.Common{
			Namespace: "prod",
			Owner:     owner,
			OwnerName: "ReplicaSet/" + workload,
			Workload:  nodecache.Workload{Namespace: "prod", Kind: "ReplicaSet", Name: workload},
		},
	}
	for _, port := range grpcPorts {
		pod.Hints = append(pod.Hints, nodecache.GRPCPort{Port: port, Why: "port name"})
	}
	return pod
}

// AwaitOwner returns an owner as soon as ok accepts it.
func AwaitOwner(
	dir *nodecache.Directory, key nodecache.OwnerKey, timeout time.Duration, ok func(*nodecache.Owner) bool,
) (*nodecache.Owner, error) {
	sub := dir.Subscribe()
	defer sub.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for {
		owner := dir.Owner(key)
		if owner != nil && ok(owner) {
			return owner, nil
		}
		if _, err := sub.Next(ctx); err != nil {
			return nil, fmt.Errorf("owner %s is %+v: %w", key.UID, owner, err)
		}
	}
}
