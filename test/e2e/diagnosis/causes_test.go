//go:build integration

package diagnosis_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// In the healthy scene, half of the calls get NOT_FOUND.
func unauthenticatedCalls(t *testing.T) *scene {
	s := startShop(t)
	_, conn := s.connectWeb()
	reject := func(code codes.Code, times int) {
		s.setFault(func() error { return grpcstatus.Error(code, "the token has expired") })
		callUntilFailed(t, conn, times)
		s.faults.Clear()
	}
	callTimes(t, conn, 5)
	reject(codes.NotFound, 6)
	s.waitCounted(12)
	return &scene{
		target: localTarget(s.Node, explainCart),
		cause:  func() { reject(codes.Unauthenticated, 200) },
		says:   []string{"UNAUTHENTICATED"},
		remedy: func() { callTimes(t, conn, 50) },
	}
}

// setFault gives all pods of the Service the same fault.
func (s *shop) setFault(f fault) {
	for _, pod := range s.carts {
		s.faults.Store(pod.Name, f)
	}
}

// callConcurrently makes rounds of concurrent calls with a deadline, and ignores their results.
func callConcurrently(t *testing.T, conn *grpc.ClientConn, deadline time.Duration) {
	const rounds, concurrency = 4, 6
	for range rounds {
		var calls sync.WaitGroup
		for range concurrency {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				_, _ = demo.Say(ctx, conn, cartService)
			})
		}
		calls.Wait()
	}
}

func TestCheckNamesTheSettingThatFailsCalls(t *testing.T) {
	t.Parallel()
	const backend = "backendRefs: [{name: cart, port: 80}]"
	for name, test := range map[string]struct {
		rules       string // of an HTTPRoute
		annotations map[string]string
		deadline    time.Duration
		isCallerOff bool // the sidecar has exited before check runs
		says, omits []string
	}{
		"route timeout": {
			rules: "[{timeouts: {request: 100ms}, " + backend + "}]",
			says:  []string{"(route timeout)", "rule 0 of HTTPRoute prod/shop has timeouts.request: 100ms"},
			omits: []string{"deadline", "--redirect"},
		},
		"missing backend, after the caller has exited": {
			rules: "[{backendRefs: [{name: canary, port: 80}]}]", isCallerOff: true,
			says: []string{"Service prod/canary not found", "rule 0 of HTTPRoute prod/shop"},
		},
		"no matching rule": {
			rules: "[{matches: [{path: {value: /other}}], " + backend + "}]",
			says:  []string{"no rule matches", "HTTPRoute prod/shop"},
		},
		"rewritten path": {
			rules: "[{filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /a.B/C}}}], " +
				backend + "}]",
			says: []string{"UNIMPLEMENTED", "rule 0 of HTTPRoute prod/shop has a URLRewrite filter"},
		},
		"max-requests": {
			annotations: map[string]string{annotations.MaxRequests: "1"},
			says:        []string{`Deployment/cart has the annotation fingerpost.dev/max-requests: "1"`},
		},
		"the client's deadline, with generous settings": {
			rules:       "[{timeouts: {request: 1m}, " + backend + "}]",
			annotations: map[string]string{annotations.MaxRequests: "100"},
			deadline:    200 * time.Millisecond,
			says:        []string{"all 3 pods missed the client's deadline of "},
			omits:       []string{"timeouts.request", "max-requests"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startShop(t)
			sidecar, conn := s.connectWeb()
			for _, pod := range s.carts {
				pod.Annotations = test.annotations
			}
			s.write()
			if test.rules != "" {
				s.Objects = append(s.Objects, testbed.NewRoute(t, "HTTPRoute", "prod", "shop", "cart", "    "+test.rules))
				s.Write()
			}
			fixture.Sync(s.agent)
			s.setFault(delayCall)
			if test.deadline == 0 {
				test.deadline = testbed.Timeout
			}
			callConcurrently(t, conn, test.deadline)
			if test.isCallerOff {
				s.waitCounted(25)
				sidecar.Stop()
			}
			target := localTarget(s.Node, explainCart)
			rig.Eventually(t, testbed.Timeout, func() error {
				seen := lookAtCheck(t, &target, diagnosis.CallsFailing)
				for _, want := range test.says {
					if !strings.Contains(seen.description, want) {
						return fmt.Errorf("check does not say %q:\n%s", want, seen.output)
					}
				}
				for _, wrong := range test.omits {
					if strings.Contains(seen.description, wrong) {
						return fmt.Errorf("check says %q:\n%s", wrong, seen.output)
					}
				}
				return nil
			})
		})
	}
}
