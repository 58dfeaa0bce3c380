//go:build integration

package proxyless_test

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// One client keeps calling while its agent is upgraded, a pod fails and recovers, and the agent is rolled back. Only the
// calls to that pod fail.
func TestProxylessClientsAvoidAFailingPodBetweenUpgradeAndRollback(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		var isBroken atomic.Bool
		breakable := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if isBroken.Load() {
				return nil, status.Error(codes.Internal, "the pod is broken")
			}
			return next(ctx, in)
		}
		w, cart := testbed.NewManifest(t), []string{"shop.v1.Cart"}
		w.Serve(cartPods[0], cart, grpc.UnaryInterceptor(breakable))
		w.Serve(cartPods[1], cart)
		w.Serve(cartPods[2], cart)
		w.Objects = testbed.NewService("cart", 1, "grpc", w.Pods...)
		caller, _ := w.Serve("web-1-a", []string{"shop.v1.Web"})
		caller.Name = "web"
		w.Write()
		startRelease := func() *testbed.Agent {
			return s.StartAgentCommand(t, exec.Command(release, s.AgentArgs("--source", w.Source())...)).WaitReady()
		}
		agent, p, targets := startRelease(), start(), kindsOfTarget[:2]
		p.waitAnsweredBy(t, targets, cart[0], cartPods...)

		var elsewhere atomic.Int64 // the latest calls in a row that did not reach the first pod
		answered, stop := testbed.RepeatCall(t, func(n int64) error {
			time.Sleep(15 * time.Millisecond)
			who, err := p.unary(targets[n%2], cart[0])
			if who == cartPods[0] || err != nil && strings.Contains(err.Error(), "the pod is broken") {
				elsewhere.Store(0)
				return nil
			}
			elsewhere.Add(1)
			return err
		})
		waitAvoided := func(want bool) {
			t.Helper()
			rig.Eventually(t, 2*time.Minute, func() error {
				if n := elsewhere.Load(); n >= 50 != want {
					return fmt.Errorf("%d calls in a row avoided the pod", n)
				}
				return nil
			})
		}

		agent.Stop()
		agent = s.StartAgent(t, "--source", w.Source()).WaitReady()
		fixture.WaitOutput(t, agent, 4*testbed.Timeout, "top --by pod",
			`(?s)(cart-1-.[^\n]*/s, 0% not OK.*){6}`)
		isBroken.Store(true)
		waitAvoided(true)
		fixture.WaitOutput(t, agent, 4*testbed.Timeout, "top",
			`cart +[0-9.]+ +- .*/s, [0-9.]*[1-9]0?% not OK\n(?s:.*)PROXYLESS has the calls of .*web`)
		fixture.WaitOutput(t, agent, 4*testbed.Timeout, "top --by pod -o wide",
			`cart-1-a .*/s, [0-9.]*[1-9]0*% not OK +[0-9.]+%`)
		fixture.WaitOutput(t, agent, 4*testbed.Timeout,
			"explain call --from prod/web --authority cart.prod:80 /shop.v1.Cart/Say", `proxyless calls .* not OK`)
		isBroken.Store(false)
		waitAvoided(false)
		CheckNothingRejected(agent)

		agent.Stop()
		agent = startRelease()
		agent.WaitAccepted("prod/web")
		testbed.WaitMoreCalls(t, answered)
		stop()
		p.waitAnsweredBy(t, targets, cart[0], cartPods...)
		CheckNothingRejected(agent)
	})
}
