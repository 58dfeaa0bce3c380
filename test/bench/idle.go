package main

import "context"

// idle compares the CPU time of an idle agent with v0.2.0's, without pods and for 100 strict pods. It needs root.
var idle = benchmark{names: []string{"idle/no-pods", "idle/100-strict-pods"}, run: runIdle}

func runIdle(ctx context.Context, r *runner) ([]result, error) {
	rounds := "3"
	if r.short {
		rounds = "1"
	}
	r.progress("idle: %s rounds of 80 s", rounds)
	f, err := r.measureInTest(ctx, "TestIdleCost", "-cost-rounds", rounds, "-idle-pods", "100", "-idle-time", "15s")
	if err != nil {
		return nil, err
	}
	return []result{
		newResult("idle/no-pods", "millicores", f["current/empty"], f["v0.2.0/empty"]),
		newResult("idle/100-strict-pods", "millicores", f["current/pods"]-f["current/empty"], f["v0.2.0/pods"]-f["v0.2.0/empty"]),
	}, nil
}
