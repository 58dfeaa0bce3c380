package explain

import (
	"encoding/json"
	"errors"
	"net/netip"
	"testing"

	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
)

var payAddress = netip.MustParseAddr("192.0.2.1")

func restrictToShop() *restriction {
	e := &Explainer{Directory: nodecache.New(nodecache.Options{}), DecisionLog: journal.New(0)}
	e.Store = kube.NewStore(e.Directory, nil)
	e.Directory.UpsertService(&nodecache.KubeService{Namespace: "bank", Name: "pay", ClusterIPs: []netip.Addr{payAddress}})
	for _, namespace := range []string{"at", "backend", "nack"} {
		e.Directory.UpsertService(&nodecache.KubeService{Namespace: namespace, Name: "unrelated"})
	}
	return e.newRestriction("shop")
}

func TestPhraseIsHiddenByWhatItMentions(t *testing.T) {
	r := restrictToShop()
	for _, p := range []phrase{
		"the bank",
		phrasef("the bank of %s", nodecache.Name{Namespace: "shop", Name: "bank"}),
		relayed("the bank has StatefulSet/bank and serves /bank/accounts"),
		namespaceName(nodecache.ExportAll),
		clusterName("at/bank/shop.Cart"),
		clusterName("backend/shop/bank/80"),
		abbreviate([]phrase{"one", namespaceName("bank")}, 1),
		plain(string(namespaceName("bank"))), // input that looks like a tag
	} {
		if r.hides(p) {
			t.Errorf("%q is hidden", p)
		}
	}
	for _, p := range []phrase{
		"in " + phrasef("(%s)", join([]phrase{"a", namespaceName("bank")}, ",")),
		phrasef("%s", nodecache.Name{Namespace: "deleted", Name: "pay"}),
		phrasef("%s", do("dial %s", payAddress)),
		relayed("pod bank/pay-1 is not ready"),
		relayed(`authority "pay.bank.svc:80"`),
		relayed(tagEnd + " 192.0.2.1:80"),
		clusterName("at/pay.bank:80/shop.Cart"),
		clusterName("backend/bank/pay/80"),
		clusterName("mirror/grpc/bank/pay/80"),
		dependencyName(nodecache.Dependency{Authority: "pay.bank:80", Service: "shop.Cart"}),
		quoted("cannot reach bank."),
		// Mentions that were not tagged, or lost their tag:
		phrasef("namespace %s", "bank"),
		phrasef("%v", errors.New("cannot list /namespaces/bank")),
		phrasef("%s", namespaceName("bank").String()),
	} {
		if !r.hides(p) {
			t.Errorf("%q is shown", p)
		}
	}
}

func TestTagsAreNotEncoded(t *testing.T) {
	got, err := json.Marshal([]any{phrasef("pod %q", qualified("shop/a")), do("dial %s", payAddress), about("shop", "")})
	if want := `["pod \"shop/a\"","dial 192.0.2.1",""]`; err != nil || string(got) != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}

func TestQuotedWordHidesOnlyItsLine(t *testing.T) {
	c := &Call{Code: codeOK, Cause: "routed"}
	c.add(aboutLastFailed, "%s", quoted("the bank is closed"))
	c.add(aboutEndpoint, "%s", qualified("shop/a"))
	restrictToShop().applyToCall(c)
	if got := says(&c.Explanation); got != "endpoint: shop/a" || c.Cause != "routed" {
		t.Errorf("got facts %q and cause %q", got, c.Cause)
	}
}

func TestDecisionsAboutOtherNamespacesAreHidden(t *testing.T) {
	r := restrictToShop()
	for _, namespace := range []string{"shop", "bank"} {
		r.DecisionLog.ServiceAdded("shop", "shop.Cart", nodecache.Workload{Namespace: namespace, Kind: "Job", Name: "bank"})
		r.DecisionLog.Add(journal.Entry{Kind: journal.Nack, Namespace: "shop", Client: "shop/a", Text: "bad " + namespace})
	}
	all := r.recentDecisions(func(*journal.Entry) bool { return true })
	for i, want := range []bool{false, false, true, true} {
		if got := r.hides(all[i].says); got != want {
			t.Errorf("%q: hidden is %t, want %t", all[i].Says, got, want)
		}
	}
}
