package calls_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// The history records only calls from authenticated pods. An impostor can neither add nor hide entries.
func TestHistoryHasTheCallsOfAuthenticatedPods(t *testing.T) {
	n, history := newNode(t), callhistory.New()
	n.tune = func(o *calls.Options) { o.Used = history.Use }
	a := n.start()
	claims := n.envoy("web")
	claims.pod = ""
	claims.connect(a)
	claims.flush(5*time.Second, series{"/" + get, "0", "", 3, 3}, series{"/shop.v1.Cart/Put", "0", "", 3, 3})
	a.waitTotal(get, "OK", 3)
	e := n.envoy("web")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1}, series{"/shop.v1.Cart/Invented", "12", "", 2, 2})
	rig.Eventually(t, soon, func() error {
		if uses := history.All("").Uses; len(uses) != 1 || uses[0].Method != get || uses[0].Caller.String() != "shop/Deployment/web" ||
			uses[0].Callee != (callstats.Party{Namespace: "shop", Workload: "Deployment/cart"}) {
			return fmt.Errorf("%+v", uses)
		}
		return nil
	})
}
