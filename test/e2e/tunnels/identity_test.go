//go:build integration

package tunnels_test

import (
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestStrictGRPCServerSeesTheRealCallerWithoutAnAnnotation(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	start := func(name, version string) *testbed.TLSPod {
		return n.NewPod(name+version+"-1-a", mtls.Strict, testbed.WithBootstrapVersion(version)).StartSidecar()
	}
	callers := map[string]*testbed.TLSPod{"web5": start("web", "5"), "web6": start("web", "6")}
	for _, version := range []string{"5", "6"} {
		cart := start("cart", version)
		serveIdentity(t, cart)
		service := n.Expose("cart"+version, servicePort("grpc", 50051), cart) + ":50051"
		for account, web := range callers {
			waitCluster(t, web, cart, "tunnel/")
			testbed.WaitAnsweredBy(t, web.Dial(service), cartService, cart.Pod.Name)
			// Each sidecar's protocol detection waits 1 s.
			for _, c := range []struct {
				address string
				silence time.Duration
			}{{service, 0}, {cart.IP + ":50051", 0}, {service, 2200 * time.Millisecond}} {
				conn, err := dialTCP(t, web, c.address)
				must(t, err)
				time.Sleep(c.silence)
				if got, err := forgeGRPC(t, conn); !strings.HasSuffix(got, "/sa/"+account) || strings.Contains(got, ",") {
					t.Errorf("%s, called by %s at %v, sees the caller %q: %v", cart.ID, web.ID, c, got, err)
				}
			}
		}
	}
}
