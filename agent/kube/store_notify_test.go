package kube_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestLocalChangedWakesOnlyForPodsOfThisNode(t *testing.T) {
	upsert := func(name, node, ip string) func(*kube.Store) {
		return func(s *kube.Store) {
			pod := podtest.ServingPod(name, "uid-"+name, ip)
			pod.Spec.NodeName = node
			s.Upsert(kube.Convert(pod))
		}
	}
	for name, c := range map[string]struct {
		change func(*kube.Store)
		wakes  bool
	}{
		"new local pod":                    {upsert("new", "here", "192.0.2.3"), true},
		"changed local pod":                {upsert("local", "here", "192.0.2.3"), true},
		"local pod moves away":             {upsert("local", "there", "192.0.2.3"), true},
		"removed local pod":                {func(s *kube.Store) { s.Remove("prod", "local") }, true},
		"setting of its namespace":         {func(s *kube.Store) { s.SetNamespace("prod", true) }, true},
		"remote pod takes a local address": {upsert("new", "there", "192.0.2.1"), true},
		"unchanged local pod":              {upsert("local", "here", "192.0.2.1"), false},
		"new remote pod":                   {upsert("new", "there", "192.0.2.3"), false},
		"removed remote pod":               {func(s *kube.Store) { s.Remove("prod", "remote") }, false},
	} {
		s := kube.NewStore(nodecache.New(nodecache.Options{}), nil)
		s.SetLocalNode("here")
		upsert("local", "here", "192.0.2.1")(s)
		upsert("remote", "there", "192.0.2.2")(s)
		changed := s.LocalChanged()
		if c.change(s); notify.IsClosed(changed) != c.wakes {
			t.Errorf("%s: woken %t, want %t", name, !c.wakes, c.wakes)
		}
	}
}
