package nodecache_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// key is the default owner of test pods.
var key = nodecache.OwnerKey{UID: "rs", Revision: "1"}

func ownerKey(uid string) nodecache.OwnerKey { return nodecache.OwnerKey{UID: uid, Revision: "1"} }

// pod returns a Serving pod of key with one gRPC port, changed by the edits.
func pod(uid, addr string, edits ...func(*nodecache.Pod)) *nodecache.Pod {
	p := podtest.Cached(uid, "a", key, netip.MustParseAddr(addr), 50051)
	p.Name = "name-" + uid
	p.OwnerName = "ReplicaSet/a-1"
	for _, edit := range edits {
		edit(p)
	}
	return p
}

func withOwner(key nodecache.OwnerKey) func(*nodecache.Pod) {
	return func(p *nodecache.Pod) { p.Owner = key }
}

func inState(s nodecache.PodState) func(*nodecache.Pod) {
	return func(p *nodecache.Pod) { p.State = s }
}

func withCreated(minute int) func(*nodecache.Pod) {
	return func(p *nodecache.Pod) {
		p.Created = time.Date(2026, 5, 1, 12, minute, 0, 0, time.UTC)
	}
}

func withDeclared(port uint16, services ...string) func(*nodecache.Pod) {
	return func(p *nodecache.Pod) {
		p.Declared = []nodecache.Declared{{Port: port, Services: services}}
	}
}

func inHostNetwork(p *nodecache.Pod) { p.HostNetwork = true }

// infoOfServices returns the info of one port with the services.
func infoOfServices(services ...string) *nodecache.Info {
	return infoOfPorts(portInfo(50051, nodecache.PortServes, services...))
}

func infoOfPorts(ps ...nodecache.PortInfo) *nodecache.Info {
	return &nodecache.Info{Ports: ps, Origin: nodecache.OriginSelf}
}

// portInfo returns the result of a query to a port.
func portInfo(port uint16, s nodecache.PortState, services ...string) nodecache.PortInfo {
	p := nodecache.PortInfo{Port: port, State: s}
	for _, name := range services {
		p.Services = append(p.Services, nodecache.Service{Name: name})
	}
	return p
}

// uids returns the UIDs of the owner's pods, sorted; a nil owner has none.
func uids(o *nodecache.Owner) []string {
	var us []string
	if o != nil {
		for _, m := range o.Pods {
			us = append(us, m.UID)
		}
	}
	slices.Sort(us)
	return us
}

func wantUIDs(t *testing.T, d *nodecache.Directory, key nodecache.OwnerKey, want ...string) {
	t.Helper()
	if got := uids(d.Owner(key)); !slices.Equal(got, want) {
		t.Errorf("pods of %s: %v, want %v", key, got, want)
	}
}

func wantKnowledge(t *testing.T, d *nodecache.Directory, want nodecache.Knowledge) {
	t.Helper()
	o := d.Owner(key)
	if o == nil || o.Knowledge != want {
		t.Errorf("owner %+v, want %s", o, want)
	}
}

// waitTimeout is the timeout for all waits.
const waitTimeout = 20 * time.Second

// next waits for changed owners.
func next(t *testing.T, s *nodecache.Subscription) []nodecache.OwnerKey {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	keys, err := s.Next(ctx)
	if err != nil {
		t.Fatalf("no notification: %v", err)
	}
	return keys
}

// wantNoChange fails if a notification is pending. Directory methods notify before they return, so a canceled context
// suffices.
func wantNoChange(t *testing.T, s *nodecache.Subscription) {
	t.Helper()
	if keys, err := s.Next(ended); err == nil {
		t.Errorf("notified of %v, want nothing", keys)
	}
}

var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

func subscribe(t *testing.T, d *nodecache.Directory) *nodecache.Subscription {
	s := d.Subscribe()
	t.Cleanup(s.Close)
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func addr(i int) string { return fmt.Sprintf("10.%d.%d.%d", i>>16&255, i>>8&255, i&255) }
