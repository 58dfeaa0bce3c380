//go:build sim

package liveness

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestSimulation prints the table of docs/internals/scalability.md: make sim-nodes.
func TestSimulation(t *testing.T) {
	nodes, err := strconv.Atoi(cmp.Or(os.Getenv("NODES"), "5000"))
	if err != nil {
		t.Fatal(err)
	}
	all := slices.DeleteFunc(scenarios(time.Hour, min(20, nodes/20)), func(x scenario) bool { return !strings.HasPrefix(x.what, os.Getenv("ONLY")) })
	fmt.Println("| nodes | what happens | until an agent holds a dead node for lost: mean, worst | false alarms | kB sent by each agent and second: mean, in the busiest second |")
	fmt.Println("|---|---|---|---|---|")
	newSimulation(nodes, 0.01).simulate(all, func(r simRow) {
		found := "-"
		if r.worst > 0 {
			found = fmt.Sprintf("%.2f s, %.2f s", r.mean.Seconds(), r.worst.Seconds())
		}
		fmt.Printf("| %d | %s | %s | %d | %.1f, %.1f |\n", nodes, r.what, found, r.alarms, r.sent/1000, r.most/1000)
		if r.missing != 0 || r.alarms != 0 || r.unreachable != 0 {
			t.Errorf("%s: %d times an agent did not find a dead node, %d times it held one for lost that answers, %d times one that it could not reach", r.what, r.missing, r.alarms, r.unreachable)
		}
	})
}
