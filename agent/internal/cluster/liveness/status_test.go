package liveness

import (
	"fmt"
	"testing"
	"time"
)

func TestStatusSaysSinceWhenAndForWhom(t *testing.T) {
	c := newCluster(5)
	c.run(3*time.Second, func() bool { return false })
	statusOf := func(node string) NodeStatus {
		for _, n := range c.views["n0"].Status(c.now).Nodes {
			if n.Node == node {
				return n
			}
		}
		return NodeStatus{}
	}
	if n := statusOf("n1"); n.State != Answers || !n.Since.IsZero() || len(n.Observers) != 4 || len(n.Silent) != 0 {
		t.Errorf("at first: %+v", n)
	}
	c.cut = func(from, to string) bool { return from == "n1" || to == "n1" }
	if _, ok := c.run(10*time.Second, func() bool { return c.views["n0"].State("n1") == Lost }); !ok {
		t.Fatal("the node is not lost")
	}
	lost := c.now
	c.run(5*time.Second, func() bool { return false })
	if n := statusOf("n1"); n.State != Lost || !n.Since.Equal(lost) || fmt.Sprint(n.Silent) != "[n0 n2 n3 n4]" {
		t.Errorf("lost at %s: %+v", lost, n)
	}
	if s := c.views["n1"].Status(c.now); !s.Isolated || len(s.Nodes) != 5 {
		t.Errorf("the node that is cut off: %+v", s)
	}
	c.cut = func(string, string) bool { return false }
	if _, ok := c.run(10*time.Second, func() bool { return c.views["n0"].State("n1") == Answers }); !ok {
		t.Fatal("the node does not come back")
	}
	if n := statusOf("n1"); !n.Since.Equal(c.now) || len(n.Silent) != 0 {
		t.Errorf("back at %s: %+v", c.now, n)
	}
}
