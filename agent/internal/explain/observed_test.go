package explain

import (
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestCauseOfAnObservedCallDoesNotContradictIt(t *testing.T) {
	const pod = "192.0.2.7:80"
	noBackend := fault{result: result{problem: problem{cause: "no backend"}}}
	refused := fault{result: result{codeUnavailable, "", problem{cause: "refused"}}, isAtEndpoint: true}
	denied := fault{result: result{codePermissionDenied, "", problem{cause: "policy p"}}, isAtEndpoint: true}
	for name, test := range map[string]struct {
		fault           fault
		status, address string
		reason          callstats.ReasonCode
		want            string
	}{
		"no backend":         {noBackend, "UNAVAILABLE", "", callstats.ReasonNoCluster, "no backend"},
		"another rule":       {noBackend, "INTERNAL", pod, "", pod + " returned INTERNAL"},
		"refused":            {refused, "UNAVAILABLE", pod, callstats.ReasonConnectionRefused, "refused"},
		"another pod":        {refused, "UNAVAILABLE", pod, "", pod + " returned UNAVAILABLE"},
		"denied":             {denied, "PERMISSION_DENIED", pod, callstats.ReasonDenied, "policy p"},
		"the server denies":  {denied, "PERMISSION_DENIED", pod, "", pod + " returned PERMISSION_DENIED"},
		"shed":               {refused, "UNAVAILABLE", "", callstats.ReasonShed, `fingerpost.dev/load-shedding: "true"`},
		"rate limited":       {refused, "RESOURCE_EXHAUSTED", pod, callstats.ReasonRateLimited, "cart allows 10/s"},
		"connection timeout": {noBackend, "UNAVAILABLE", pod, callstats.ReasonConnectionFailed, `connect-timeout: "1ms"`},
	} {
		c := &call{
			query:   &query{Explainer: &Explainer{Store: newEmptyStore(), Directory: nodecache.New(nodecache.Options{})}},
			Call:    &Call{Code: codeOK},
			clients: []ads.Client{{}},
			faults:  []fault{test.fault},
		}
		to := &target{service: "shop/cart", endpoints: []resources.EndpointView{{Address: pod}}}
		c.addPolicySettings(to, &nodecache.Policy{LoadShedding: true, ConnectTimeout: time.Millisecond})
		c.addRateLimitSetting(newReportedPod("cart", "cart-a"), "10/s")
		got, _ := c.explainObserved(&callstats.Call{Status: test.status, Address: test.address, ReasonCode: test.reason})
		if !strings.Contains(got.cause.String(), test.want) {
			t.Errorf("%s: got %q, want %q", name, got.cause, test.want)
		}
	}
}

func TestCauseInAnotherNamespaceIsHidden(t *testing.T) {
	for namespace, want := range map[string]string{"shop": "shop/cart", "bank": ""} {
		r := &restriction{Explainer: &Explainer{}, namespace: namespace}
		c := &Call{Observed: &observedCause{Cause: qualified("shop/cart")}}
		r.applyToCall(c)
		if got := c.Observed.Cause.String(); got != want {
			t.Errorf("in %s: got %q, want %q", namespace, got, want)
		}
	}
}
