package endpoints_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// openConnection resolves the ClusterIP of the Service cart after each change.
type openConnection struct {
	*cluster
	last endpoints.LastReady
	now  time.Time
}

func newOpenConnection(t *testing.T) *openConnection {
	c := &openConnection{cluster: newCluster(t), now: time.Unix(1e9, 0)}
	c.service("cart", "10.96.0.1")
	return c
}

// setPods gives the Service a pod for each letter, and deletes the others. Capital letters are ready.
func (c *openConnection) setPods(letters string) {
	var listed []nodecache.Endpoint
	for i, name := range []string{"a", "b", "c"} {
		addr := fmt.Sprint("10.0.0.", i+1)
		switch {
		case strings.Contains(letters, strings.ToUpper(name)):
			c.pod(name, addr)
			listed = append(listed, ready(name, addr))
		case strings.Contains(letters, name):
			c.pod(name, addr, notReady)
			listed = append(listed, unready(name, addr))
		default:
			c.RemovePod(name)
		}
	}
	c.slice("cart", listed...)
}

// kept returns the pods that get calls only because the connection is open.
func (c *openConnection) kept() (pods string) {
	r := c.resolver()
	target := r.Resolve("prod", "10.96.0.1:80", "")
	r.KeepOpenConnections(&c.last, &target, true, c.now)
	if !target.IsUnready || target.Reason != "" {
		return ""
	}
	for _, e := range target.Candidates.Endpoints("") {
		pods += e.Pod.UID
	}
	return pods
}

func TestOpenConnectionsKeepThePodsThatWereLastReadyTogether(t *testing.T) {
	// A history alternates between the pods and the time until the next change.
	for name, c := range map[string]struct{ history, want string }{
		"one is still ready":          {"AB 1s aB", ""},
		"unready together":            {"AB 1s ab", "ab"},
		"unready in turn":             {"AB 1s aB 10s ab", "ab"},
		"one was unready for long":    {"AB 1s aB 1m ab", "b"},
		"unready for long together":   {"AB 1s ab 1h ab", "ab"},
		"never ready":                 {"A 1s ab", "a"},
		"replaced":                    {"A 1s b", ""},
		"deleted later":               {"AB 1s ab 1s b", "b"},
		"a new leader":                {"Ab 1h aB 5s ab", "b"},
		"a new leader, with overlap":  {"Ab 1h AB 30s aB 5s ab", "b"},
		"a new leader, after a gap":   {"Ab 1h ab 1s aB 5s ab", "b"},
		"the leader returns":          {"Ab 1h aB 5s Ab 5s ab", "a"},
		"a later pod that has served": {"A 1h AB 10m aB 5s ab", "ab"},
	} {
		t.Run(name, func(t *testing.T) {
			conn, got := newOpenConnection(t), ""
			for word := range strings.FieldsSeq(c.history) {
				if pause, err := time.ParseDuration(word); err == nil {
					conn.now = conn.now.Add(pause)
					continue
				}
				conn.setPods(word)
				got = conn.kept()
			}
			if got != c.want {
				t.Errorf("kept %q, want %q", got, c.want)
			}
		})
	}
}

func TestOpenConnectionsSurviveChangesOfTheirService(t *testing.T) {
	changes := map[string]func(*openConnection){
		"the selector matches nothing": func(c *openConnection) { c.slice("cart") },
		"the Service is deleted":       func(c *openConnection) { c.RemoveService(cart) },
		"it gets another ClusterIP":    func(c *openConnection) { c.service("cart", "10.96.0.2") },
		"it loses the port": func(c *openConnection) {
			c.service("cart", "10.96.0.1", func(s *nodecache.KubeService) { s.Ports[0].Port = 81 })
		},
		"its target port is wrong": func(c *openConnection) {
			c.sliceWithPort("cart", nodecache.EndpointPort{Name: "typo", Port: 1}, ready("a", "10.0.0.1"), ready("b", "10.0.0.2"))
		},
	}
	endings := map[string]func(*openConnection){
		"deleted":    func(c *openConnection) { c.RemovePod("a") },
		"terminates": func(c *openConnection) { c.pod("a", "10.0.0.1", draining) },
		"its address is reused": func(c *openConnection) {
			c.pod("a", "10.0.0.1", notReady)
			c.pod("other", "10.0.0.1")
		},
	}
	for name, change := range changes {
		for ending, end := range endings {
			c := newOpenConnection(t)
			c.setPods("AB")
			c.kept()
			change(c)
			if got := c.kept(); got != "ab" {
				t.Errorf("%s: kept %q, want both pods", name, got)
			}
			end(c)
			if got := c.kept(); got != "b" {
				t.Errorf("%s, and a pod %s: kept %q, want the other", name, ending, got)
			}
			c.RemovePod("b")
			if got := c.kept(); got != "" || c.last.HasPods() {
				t.Errorf("%s: kept %q after all pods are gone", name, got)
			}
		}
	}
}

func TestReusedClusterIPKeepsNoPodOfTheFormerService(t *testing.T) {
	c := newOpenConnection(t)
	c.setPods("AB")
	c.kept()
	c.RemoveService(cart)
	c.kept()
	c.service("stock", "10.96.0.1")
	if got := c.kept(); got != "" {
		t.Errorf("the calls to another Service reach %q", got)
	}
}

func TestSharedClusterKeepsNoPodsWithDifferentServices(t *testing.T) {
	c := newOpenConnection(t)
	c.setPods("AB")
	c.serves("a", cartService)
	c.serves("b", otherService)
	c.kept()
	c.RemoveService(cart)
	c.RemovePod("a")
	if got := c.kept(); got != "" {
		t.Errorf("calls to any gRPC service reach %q", got)
	}
}
