package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/xds"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

var (
	cartTarget = fmt.Sprintf("xds:///cart:%d", cartPort)

	proxyless        = way{fingerpost.name, startProxyless}
	proxylessRelease = way{tools.LatestVersion, func(ctx context.Context, u *setup) (err error) {
		release := *u.r
		if release.bin, err = tools.Release(ctx, tools.LatestRelease); err != nil {
			return err
		}
		u.r = &release
		return startProxyless(ctx, u)
	}}
)

// proxylessClients describes the proxyless clients of a scenario's only node. The last one is a caller, like the sidecars.
// The others ping the pods once a second.
type proxylessClients struct {
	count    int
	language string
	streams  int // idle streams of the caller
}

func proxylessScenarios() (all []*scenario) {
	for _, language := range []string{"go", "java", "python", "node"} {
		add := func(name string, checks []check, options ...option) {
			defaults := func(s *scenario) { s.sidecars, s.proxyless = 0, proxylessClients{count: 1, language: language} }
			options = append([]option{logNormal, countedBetween(0, 30*time.Second), defaults}, options...)
			checks = append([]check{atMost(machineBusy, busyLimit)}, checks...)
			all = append(all, newScenario("proxyless/"+language+"/"+name, []way{proxyless}, checks, options...))
		}
		var (
			compared = func(s *scenario) { s.ways = append(s.ways, proxylessRelease) }
			streams  = func(s *scenario) { s.proxyless.streams = 3 }
			noWorse  = func(factor float64) []check {
				return []check{relative(p99All, factor, proxylessRelease.name, 0), {figure: smallestShare}}
			}
		)
		if language == "go" {
			add("one-fails", []check{atMost(failed, 0.3)}, failing(1, 1), compared)
			add("one-10x", []check{relative(p99, 1.25, tunedPeakEWMAModel.name, 0), atMost(failed, 0)}, slower(1, 10), compared,
				func(s *scenario) { s.ways = append(s.ways, tunedPeakEWMAModel) })
			add("110-clients", []check{atMost(agentCPU, 5)}, failing(1, 1), func(s *scenario) { s.proxyless.count = 110 })
		} else {
			add("one-fails", []check{atMost(failed, 1.5)}, failing(1, 1))
			add("one-10x", []check{atMost(failed, 0), {figure: faultyShare}}, slower(1, 10))
		}
		add("one-hangs", []check{atMost(faultyShare, 0.25)}, oneHangs)
		add("recovery", []check{atMost(recovery, 60)}, oneHangs, heals(20*time.Second, 45*time.Second))
		add("healthy", noWorse(1.1), compared)
		add("healthy-streams", noWorse(1.1), compared, streams)
		add("unequal", noWorse(1.1), compared, oneWorker, unequal)
		add("unequal-streams", noWorse(1.1), compared, oneWorker, unequal, streams)
		add("unequal-beside-sidecar", noWorse(noise), compared, oneWorker, unequal, func(s *scenario) { s.sidecars = 1 })
	}
	return all
}

func startProxyless(ctx context.Context, u *setup) error {
	const warmUpCalls = 300
	if err := startFingerpost(ctx, u); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	u.onStop(cancel)
	clients, ping := u.scenario.proxyless, call{method: pingMethod, deadline: time.Minute}
	for i := range clients.count {
		conn, err := u.dialProxyless(callerName(0, u.scenario.sidecars+i))
		if err == nil {
			err = invoke(ctx, conn, ping, grpc.WaitForReady(true))
		}
		if err != nil {
			return err
		}
		if i < clients.count-1 {
			go func() {
				for sleep(ctx, time.Second) == nil {
					_ = invoke(ctx, conn, ping) // only the reports matter
				}
			}()
			continue
		}
		for range warmUpCalls {
			if err := invoke(ctx, conn, ping); err != nil {
				return err
			}
		}
		for range clients.streams {
			go func() { _ = invoke(ctx, conn, call{method: watchMethod, deadline: time.Hour}) }() // ends with the setup
		}
		u.callers = append(u.callers, conn)
	}
	return nil
}

func (u *setup) dialProxyless(pod string) (grpc.ClientConnInterface, error) {
	conf, err := bootstrap.GRPC(bootstrap.Options{ADSSocket: rig.SocketsIn(u.agents[0].dir).ADS, NodeID: "shop/" + pod})
	if err != nil {
		return nil, err
	}
	if language := u.scenario.proxyless.language; language != "go" {
		return u.startRelay(language, conf)
	}
	resolver, err := xds.NewXDSResolverWithConfigForTesting(conf)
	if err != nil {
		return nil, err
	}
	return u.dialPods(cartTarget, grpc.WithResolvers(resolver))
}

// dialPods returns a channel that connects to the pods in the agents' network.
func (u *setup) dialPods(target string, options ...grpc.DialOption) (grpc.ClientConnInterface, error) {
	conn, err := grpc.NewClient(target, append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return u.host.Dial(ctx, "tcp", address)
		}))...)
	if err != nil {
		return nil, err
	}
	u.onStop(func() { _ = conn.Close() })
	return conn, nil
}
