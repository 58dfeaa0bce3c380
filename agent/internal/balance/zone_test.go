package balance

import (
	"math"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestNewPodInAnotherZoneGetsAtMostAnEvenShare(t *testing.T) {
	for _, pods := range []int{3, 10, 100} {
		g := &group{}
		for i := range pods {
			g.members = append(g.members, newMember(resources.PoolMember{Remote: i > 0}))
		}
		cold := g.members[1]
		cold.join(false, time.Now())
		z := zonePreference{level: math.Inf(1)}
		z.apply(g, shareLimit(math.Inf(1)), 1)
		total := 0.0
		for _, m := range g.members {
			total += m.weight
		}
		if ofEven := cold.weight / total * float64(pods); ofEven < 0.7 || ofEven > 1 {
			t.Errorf("of %d pods, the new one gets %.2f of an even share", pods, ofEven)
		}
	}
}
