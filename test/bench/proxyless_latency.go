package main

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

const proxylessLatencyName = "balance/proxyless/go/small-call/p50"

// proxylessLatency makes small calls in turn through a sidecar, as a proxyless client, and directly with round robin.
var proxylessLatency = benchmark{names: []string{proxylessLatencyName}, run: runProxylessLatency}

func runProxylessLatency(ctx context.Context, r *runner) ([]result, error) {
	const rounds, callsPerRound = 20, 300
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s := newScenario("small-call", nil, nil, func(s *scenario) { s.proxyless = proxylessClients{count: 1, language: "go"} })
	u, err := startSetup(ctx, fail, r, proxyless, s)
	if err != nil {
		return nil, err
	}
	defer u.stop()
	var state resolver.State
	for _, p := range u.pods {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: p.address()})
	}
	pods := manual.NewBuilderWithScheme("pods")
	pods.InitialState(state)
	direct, err := u.dialPods("pods:cart", grpc.WithResolvers(pods),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`))
	if err != nil {
		return nil, err
	}
	callers := [...]grpc.ClientConnInterface{u.callers[0], u.callers[1], direct}
	var latencies [len(callers)][]time.Duration
	for range rounds {
		for _, i := range rand.Perm(len(callers)) {
			for range callsPerRound {
				began := time.Now()
				if err := invoke(ctx, callers[i], call{method: pingMethod}); err != nil {
					return nil, err
				}
				latencies[i] = append(latencies[i], time.Since(began))
			}
		}
	}
	res := compareMedians(proxylessLatencyName, latencies[1], latencies[2])
	res.Others = map[string]float64{"sidecar": milliseconds(median(latencies[0]))}
	res.requireAtMost(1.25)
	return []result{res}, nil
}
