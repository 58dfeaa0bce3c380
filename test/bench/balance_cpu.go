package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// notAdaptive is the baseline for CPU time: Fingerpost with round robin and without sampling, or the agent of -against.
// notAdaptiveAgain is the same, and shows the noise of the measurement.
var (
	notAdaptive      = way{"not-adaptive", startNotAdaptive}
	notAdaptiveAgain = way{"not-adaptive-again", startNotAdaptive}
)

func startNotAdaptive(ctx context.Context, u *setup) error {
	baseline := *u.r
	baseline.bin = cmp.Or(u.r.against, u.r.bin)
	u.r, u.annotations = &baseline, map[string]string{annotations.LoadBalancer: "round-robin"}
	u.noSampling = true
	return startFingerpost(ctx, u)
}

// withoutSampling adds a runtime layer to a bootstrap that disables samples and reports of slow calls. The agent
// samples a few calls under round robin too, and their cost must not count toward the baseline.
func withoutSampling(conf []byte) ([]byte, error) {
	var b map[string]any
	if err := yaml.Unmarshal(conf, &b); err != nil {
		return nil, err
	}
	runtime, _ := b["layered_runtime"].(map[string]any)
	layers, ok := runtime["layers"].([]any)
	if !ok {
		return nil, errors.New("the bootstrap has no runtime layers")
	}
	off := map[string]any{"name": "no-sampling", "static_layer": map[string]any{
		callstats.RuntimeTap:      0,
		callstats.RuntimeSlowFrom: time.Hour.Milliseconds(),
	}}
	runtime["layers"] = append(layers, off)
	return yaml.Marshal(b)
}

// cpuScenarios measure the cost of adaptive load balancing. Both sides run at the same time, so that changes in the
// machine's speed affect them equally.
func cpuScenarios() []*scenario {
	const (
		highRate = 1000
		// fullNode is the default maximum number of pods on a node.
		fullNode = 110
	)
	var (
		sidecarWays = []way{fingerpost, notAdaptive, notAdaptiveAgain}
		agentWays   = []way{fingerpost, notAdaptive}
		// Failed calls mean that the machine was overloaded, which invalidates the measurement.
		noneFail        = atMost(failed, 0)
		sidecarChecks   = []check{relative(sidecarCPU, 1.03, notAdaptive.name, 0), noneFail}
		agentChecks     = []check{relative(agentCPU, 1, notAdaptive.name, 3), noneFail}
		simulatedChecks = append([]check{atLeast(samples, 1)}, agentChecks...)
	)
	return []*scenario{
		// Identical Envoy processes differ by about 1%, so the sidecar needs more runs.
		newScenario("cpu/sidecar/usual-rate", sidecarWays, sidecarChecks, func(s *scenario) { s.runs = 7 }),
		newScenario("cpu/sidecar/high-rate", sidecarWays, sidecarChecks, func(s *scenario) {
			s.rate, s.length, s.runs = highRate, 10*time.Second, 5
		}),
		newScenario("cpu/agent/low-rate", agentWays, agentChecks, func(s *scenario) {
			// This rate exceeds the sampling budget, but does not saturate two cores.
			s.sidecars, s.rate, s.length = fullNode, 2*fullNode, time.Minute
		}),
		newScenario("cpu/agent/high-rate-simulated", agentWays, simulatedChecks, func(s *scenario) {
			s.simulated, s.rate, s.length = fullNode-1, lowRate, time.Minute
		}),
	}
}

// usage is what a setup has consumed.
type usage struct {
	agents, proxies time.Duration // CPU time
	samples         int64
}

// usageBetween waits until end, and returns the usage of each setup since start.
func usageBetween(ctx context.Context, setups []*setup, start, end time.Time) ([]usage, error) {
	before, err := usageAt(ctx, setups, start)
	if err != nil {
		return nil, err
	}
	used, err := usageAt(ctx, setups, end)
	for i, after := range used {
		used[i] = usage{
			agents:  after.agents - before[i].agents,
			proxies: after.proxies - before[i].proxies,
			samples: after.samples - before[i].samples,
		}
	}
	return used, err
}

func usageAt(ctx context.Context, setups []*setup, at time.Time) ([]usage, error) {
	if err := sleep(ctx, time.Until(at)); err != nil {
		return nil, err
	}
	used := make([]usage, len(setups))
	for i, u := range setups {
		used[i].samples = u.samples.Load()
		for _, agent := range u.agents {
			cpu, err := agent.cpu()
			if err != nil {
				return nil, err
			}
			used[i].agents += cpu
		}
		for _, proxy := range u.proxies {
			cpu, err := proxy.cpu()
			if err != nil {
				return nil, err
			}
			used[i].proxies += cpu
		}
	}
	return used, nil
}

func (u usage) figures(period time.Duration, calls int) map[figure]float64 {
	return map[figure]float64{
		sidecarCPU: float64(u.proxies.Microseconds()) / float64(calls),
		agentCPU:   100 * u.agents.Seconds() / period.Seconds(),
		samples:    float64(u.samples) / period.Seconds(),
	}
}
