package budget_test

import (
	"fmt"
	"runtime/debug"
	"testing"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// The last quarter is for the cluster's pods, and for garbage.
func TestLimitsFitInThreeQuartersOfTheAgentsMemory(t *testing.T) {
	for _, memory := range []int64{budget.MinMemory, 256 << 20, budget.DefaultMemory, 8 << 30} {
		sum := 0.0
		for _, l := range budget.Limits {
			sum += float64(l.AgentBytes) * float64(budget.Scale{Memory: memory}.Of(l)) / float64(l.Size)
		}
		if share := sum / float64(memory); share > 0.76 || share < 0.5 {
			t.Errorf("with %d MiB, the limits add up to %.0f MiB", memory>>20, sum/(1<<20))
		}
	}
}

func TestScaleFollowsGosMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit((256 << 20) / 10 * 9))
	s := budget.ProcessScale(3)
	got := fmt.Sprint(s.Of(budget.Routes)>>20, s.Of(budget.ServiceRoutes)>>20, s.Of(budget.Clients)>>20)
	if got != "192 192 32" {
		t.Errorf("got %s MiB", got)
	}
}

func TestRefusalsOfALimitAreOneProblem(t *testing.T) {
	route := func(namespace, name string) budget.Refusal {
		return budget.Refusal{Limit: budget.Routes, Size: 64 << 20, Namespace: namespace, Kind: "GRPCRoute", Name: name}
	}
	r := budget.Report{Refusals: []budget.Refusal{route("shop", "b"), route("corp", "c"), route("shop", "a"), route("shop", "b")}}
	problems := diagnosis.OfLimits(r)
	const want = "shop/GRPCRoute/a, shop/GRPCRoute/b: ignored: namespace shop has exceeded its budget of 64 MiB for routes"
	if len(problems) != 2 || !problems[1].IsFailure() || problems[1].Text() != want {
		t.Errorf("got %v", problems)
	}
}
