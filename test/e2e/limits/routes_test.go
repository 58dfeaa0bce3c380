//go:build integration

package limits_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/budget"
)

// matchesPerRoute is the size of an ordinary route. Each match has one header and one backend.
const matchesPerRoute = 5

// addTenantRoute adds the i-th route with matchesPerRoute tenants.
func (n node) addTenantRoute(i int, parent string) {
	rules := repeat(matchesPerRoute, func(m int) any { return tenantRule(i*matchesPerRoute+m, "canary") })
	n.addRoute(gateway.GRPCRoute, fmt.Sprintf("route-%04d", i), parent, rules...)
}

func TestCapacityOfRoutes(t *testing.T) {
	n, stable, routes := newNode(t), serve(t, "stable"), tooMany(budget.Routes, matchesPerRoute)
	n.addService("canary", 1, serve(t, "canary"))
	for i := range routes {
		n.addService(fmt.Sprint("app", i), 1, stable)
		n.addTenantRoute(i, fmt.Sprint("app", i))
	}
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	conns := repeat(routes, func(i int) *grpc.ClientConn { return n.DialAuthority(fmt.Sprint("app", i, ":80")) })
	checkCapacity(t, n.Agent, budget.Routes, countWorking(t, routes*matchesPerRoute, func(i int) (bool, error) {
		route := i % routes // so that first calls arrive together
		return reachesCanary(t, conns[route], route*matchesPerRoute+i/routes)
	}))
}

func TestCapacityOfServiceRoutes(t *testing.T) {
	n, routes := newNode(t), tooMany(budget.ServiceRoutes, matchesPerRoute)
	t.Setenv("MEMORY_LIMIT", fmt.Sprint(budget.DefaultMemory)) // the namespace's budget must be the larger one
	n.addService("canary", 1, serve(t, "canary"))
	n.addService("app", 1, serve(t, "stable"))
	n.addRoute(gateway.GRPCRoute, "default", "app", ruleTo("app"))
	for i := range routes {
		n.addTenantRoute(i, "app")
	}
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	conn := n.DialAuthority("app:80")
	checkCapacity(t, n.Agent, budget.ServiceRoutes, countWorking(t, routes*matchesPerRoute, func(i int) (bool, error) {
		return reachesCanary(t, conn, i)
	}))
}

func TestCapacityOfHedging(t *testing.T) { checkHedging(t, budget.OwnHedging, "prod/web") }

func TestCapacityOfForeignHedging(t *testing.T) { checkHedging(t, budget.ForeignHedging, "other/web") }

// checkHedging calls the hedged methods of Services in the namespace prod from a sidecar.
func checkHedging(t *testing.T, l *budget.Limit, sidecar string) {
	const methodsPerService, callHeader = 10, "x-call"
	// The first attempt of a call waits for the second. A call that is not hedged has none.
	const patience = 3 * time.Second
	var attempts sync.Map
	port := listen(t, anyService(func(ctx context.Context) string {
		if _, isSecond := attempts.LoadOrStore(metadata.ValueFromIncomingContext(ctx, callHeader)[0], true); isSecond {
			return "second"
		}
		select {
		case <-ctx.Done():
		case <-time.After(patience):
		}
		return "first"
	}))
	n, services := newNode(t), tooMany(l, methodsPerService)
	grpcServices := repeat(methodsPerService, func(i int) string { return fmt.Sprint(cart, i) })
	for i := range services {
		n.addService(fmt.Sprint("app", i), podsPerService, port)
	}
	for _, p := range n.Pods {
		p.Annotations = map[string]string{
			annotations.HedgeDelay:        "1ms",
			annotations.IdempotentMethods: strings.Join(grpcServices, "/Say,") + "/Say",
		}
	}
	n.Apply()
	n.StartSidecar(t, "delta", sidecar)

	var hedged atomic.Int64
	var callers sync.WaitGroup
	for i := range services {
		conn := n.DialAuthority(fmt.Sprint("app", i, ".prod:80"))
		callers.Go(func() {
			// Another namespace gets the hedged methods during this call.
			if _, err := call(t, conn, grpcServices[0], callHeader, fmt.Sprint(i)); err != nil {
				t.Error(err)
			}
			for _, service := range grpcServices {
				attempt, err := call(t, conn, service, callHeader, fmt.Sprint(i, service))
				if err != nil {
					t.Error(err)
				}
				if attempt != "second" {
					return // a Service's methods fit together or not at all
				}
				hedged.Add(1)
			}
		})
	}
	callers.Wait()
	checkCapacity(t, n.Agent, l, int(hedged.Load()))
}
