package detection

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// newWithClient returns a set with web's detection for cart. The Service has a second pod, on node n2.
func newWithClient(t *testing.T, edit func(*shop)) *Ports {
	ports := NewPorts(nodecache.New(nodecache.Options{}))
	apply(t, ports.dir, edit)
	ports.dir.UpsertPod(&nodecache.Pod{
		UID: "b", Name: "cart-b", Node: "n2", State: nodecache.Serving, Addr: netip.MustParseAddr("10.0.0.2"),
		Common: &nodecache.Common{Namespace: "shop", Owner: nodecache.OwnerKey{UID: "o"}},
	})
	ports.dir.UpsertSlice(&nodecache.EndpointSlice{
		UID: "f", Namespace: "shop", Name: "cart-2", Service: "cart",
		Ports:     []nodecache.EndpointPort{{Port: 9000}},
		Endpoints: []nodecache.Endpoint{{Pod: "b", Ready: true, Serving: true}},
	})
	ports.Add(Detection{Port: cart, Client: web})
	return ports
}

func TestDetectionAppliesToItsClientOnceThereIsAChoice(t *testing.T) {
	local := func(node string) func(*shop) {
		return func(s *shop) {
			s.service.Local = true
			s.pod.Node = node
		}
	}
	for name, c := range map[string]struct {
		edit       func(*shop)
		client     Client
		isBalanced bool
	}{
		"two pods":                   {client: web, isBalanced: true},
		"another workload":           {client: Client{Namespace: "shop", Workload: "Deployment/ads"}},
		"another namespace":          {client: Client{Namespace: "tenant", Workload: web.Workload}},
		"one ready pod":              {client: web, edit: func(s *shop) { s.pod.State = nodecache.Absent }},
		"local policy, one pod here": {client: web, edit: local("n1")},
		"local policy, two pods":     {client: web, edit: local("n2"), isBalanced: true},
		"excluded":                   {client: web, edit: func(s *shop) { s.pod.ExcludedPorts = []uint16{9000} }},
	} {
		t.Run(name, func(t *testing.T) {
			if got := newWithClient(t, c.edit).BalancedFor(c.client, "n2"); (len(got) > 0) != c.isBalanced {
				t.Errorf("balanced ports are %v, want any: %t", got, c.isBalanced)
			}
		})
	}
}

// The rule would otherwise pin the open connections, and release them again, in each rollout.
func TestRuleOfAClientsDetectionOutlastsTheSecondPod(t *testing.T) {
	ports := newWithClient(t, func(s *shop) { s.pod.State = nodecache.Absent })
	known := resources.NewDestinations(ports.dir)
	known.BalanceDetected(ports.BalancesForAll)
	known.BalanceDetectedClients(ports.BalancesForSome)
	known.Apply(nil, []nodecache.Name{cart.ServiceName()})
	if got := known.Rules(); len(got) != 1 || got[0].Rule != (redirection.Rule{DetectedForSome: true}) {
		t.Errorf("the rules are %+v", got)
	}
}

func TestDetectionsExpireAfterAWeekWithoutHTTP2(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ports, idle := newWithClient(t, nil), Client{Namespace: "shop", Workload: "Job/import"}
		ports.Add(Detection{Port: cart, Client: idle})
		ports.Add(Detection{Port: cart, Client: AllClients})
		feed := ports.Feed()
		old, renewals := feed.Take(), 0
		ports.TakeChanges()
		for range 8 * 24 {
			time.Sleep(time.Hour)
			ports.Add(Detection{Port: cart, Client: web})
			for _, f := range old { // a peer repeats them
				ports.Add(f)
			}
			ports.Expire(time.Now())
			renewals += len(feed.Take())
		}
		if !ports.Has(cart, web) || ports.count != 1 || renewals == 0 || renewals > 16 {
			t.Errorf("after %d renewals, the detections are %v", renewals, ports.byClient)
		}
		changes, _ := ports.TakeChanges()
		if _, ok := changes.Clients[idle]; !ok || len(changes.Services) != 1 {
			t.Errorf("the expiry is missing from the changes %v", changes)
		}
	})
}

func TestNamespaceFillsOnlyItsOwnShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ports := newWithClient(t, nil)
		add := func(namespace string, job int) bool {
			return ports.Add(Detection{Port: cart, Client: Client{Namespace: namespace, Workload: fmt.Sprint("Job/", job)}})
		}
		for job := range 2 * maxPerNamespace {
			add("tenant", job)
		}
		if ports.byNamespace["tenant"] != maxPerNamespace || !add("shop", 0) {
			t.Errorf("the detections by namespace are %v", ports.byNamespace)
		}
		time.Sleep(3 * renewAfter)
		ports.Expire(time.Now())
		if !add("tenant", -1) || ports.byNamespace["shop"] != 2 {
			t.Errorf("no finished Job of the namespace gave way: %v", ports.byNamespace)
		}
	})
}

func TestClientsDetectionSurvivesARestartAndIsHiddenFromARollback(t *testing.T) {
	before := newWithClient(t, nil)
	saved, after := save(t, before), NewPorts(nil)
	if err := after.Load(statedirtest.DirWith(t, statedir.DetectedPorts, saved)); err != nil {
		t.Fatal(err)
	}
	if seen := after.byClient[web][cart].seen; after.count != 1 || !seen.Equal(before.byClient[web][cart].seen) {
		t.Errorf("loaded %v from %s", after.byClient, saved)
	}
	if !bytes.HasPrefix(saved, []byte(`{"version":1,"ports":null,`)) {
		t.Errorf("v0.5.0 would not read %s as a file without ports", saved)
	}
}

func TestScalingDownChangesNoPathEvenAfterARestart(t *testing.T) {
	before := newWithClient(t, nil)
	before.BalancedFor(web, "n2")
	apply(t, before.dir, func(s *shop) { s.pod.State = nodecache.Absent })
	after := NewPorts(before.dir)
	if err := after.Load(statedirtest.DirWith(t, statedir.DetectedPorts, save(t, before))); err != nil {
		t.Fatal(err)
	}
	for name, ports := range map[string]*Ports{"before": before, "after": after} {
		if got := ports.BalancedFor(web, "n2"); len(got) != 1 {
			t.Errorf("%s the restart, the balanced ports are %v", name, got)
		}
	}
}

func TestClientsWithoutALastingNameShareADetection(t *testing.T) {
	ports := newWithClient(t, nil)
	ports.Add(Detection{Port: cart, Client: Client{Namespace: "shop", Workload: "Job/import-x7k2p"}.Lasting()})
	for client, want := range map[Client]bool{
		{Namespace: "shop", Workload: "Job/import-b9qzt"}:   true,
		{Namespace: "shop", Workload: "Pod/debug"}:          true,
		{Namespace: "shop", Workload: "CronJob/report"}:     false,
		{Namespace: "tenant", Workload: "Job/import-b9qzt"}: false,
	} {
		if isBalanced := len(ports.BalancedFor(client, "n2")) > 0; isBalanced != want {
			t.Errorf("balanced for %s: %t, want %t", client, isBalanced, want)
		}
	}
}
