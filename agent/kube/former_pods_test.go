package kube

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

func TestChurnOfOneNamespaceEvictsOnlyItsOwnDeletedPods(t *testing.T) {
	var s Store
	addAndDelete := func(namespace, name string) {
		p := (*podrecord.Pod)(Convert(podtest.New(namespace, name, podtest.UID(name))))
		p.Addr = netip.MustParseAddr("192.0.2.1")
		s.revisions.add(p, 1)
		s.revisions.add(p, -1)
		s.former.add(p)
	}
	addAndDelete("shop", "report")
	for i := range maxDeletedRevisions + 1 {
		addAndDelete("ads", fmt.Sprint("p", i))
	}
	if s.former.pods.At(0).record.Name != "report" || s.Revision("shop", "report") == nil {
		t.Errorf("the oldest pod is %s, and the revision %v", s.former.pods.At(0).record.Name, s.Revision("shop", "report"))
	}
	if s.former.pods.Len() != maxFormerPods || len(s.revisions.byName) != maxDeletedRevisions {
		t.Errorf("%d pods and %d revisions are remembered", s.former.pods.Len(), len(s.revisions.byName))
	}
}
