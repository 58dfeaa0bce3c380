//go:build integration

package detection_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// window is the number of successive calls that show whether a channel is load-balanced.
const window = 20

// player plays one history.
type player struct {
	history
	w                *world
	service, address string

	callers  []*client // they keep calling, from the workload's first pod
	second   *client   // keeps calling, from its second pod
	later    []*client // connect once the port is load-balanced for them
	harmless []*client // nothing may change for them
	controls []*client
}

func newPlayer(w *world, h history) *player {
	p := &player{history: h, w: w, service: fmt.Sprint("cart-", h.seed)}
	ip := w.Expose(p.service, corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: port}}}, w.servers[:h.pods]...)
	p.address = fmt.Sprint(ip, ":", port)
	return p
}

func (p *player) newClient(from *testbed.TLSPod) *client {
	return &client{w: p.w, from: from, address: p.address}
}

func (p *player) usesHTTP2() bool  { return len(p.pauses)+len(p.transfers)+len(p.busy) > 0 }
func (p *player) isBalanced() bool { return p.usesHTTP2() && p.pods > 1 }

// start connects the clients. Most connect directly, but a finding can overtake the last ones.
func (p *player) start() {
	w := p.w
	p.harmless = append(p.harmless, p.newClient(w.neighbor).keepRequesting())
	p.controls = append(p.controls, p.newClient(w.control).keepRequesting())
	for _, x := range p.transfers {
		p.harmless = append(p.harmless, p.newClient(w.web).transfer(x))
		p.controls = append(p.controls, p.newClient(w.control).transfer(x))
	}
	for _, pause := range p.pauses {
		p.callers = append(p.callers, p.newClient(w.web).keepCalling(pause))
		p.controls = append(p.controls, p.newClient(w.control).keepCalling(pause))
	}
	for _, b := range p.busy {
		p.harmless = append(p.harmless, p.newClient(w.web).keepBusy(b))
		p.controls = append(p.controls, p.newClient(w.control).keepBusy(b))
	}
	if p.hasJobs {
		p.harmless = append(p.harmless, p.newClient(w.jobs[0]).keepBusy(busyChannel{workers: 4}))
	}
	if p.hasStranger {
		c := p.newClient(w.stranger)
		p.harmless = append(p.harmless, c.run(func(conn *grpc.ClientConn) { c.call(conn) }))
	}
}

// waitDetected shows that the agent has had a reason to act.
func (p *player) waitDetected() {
	text := fmt.Sprintf("service=%s/%s ", p.w.API.NS, p.service)
	want := 0
	if p.usesHTTP2() {
		want++
	}
	if p.hasStranger {
		want++
	}
	if p.hasJobs {
		want++
	}
	rig.Until(p.w.T, testbed.Timeout, "the agent has logged the findings for "+p.service, func() bool {
		return strings.Count(p.w.Agent.Log.String(), text) >= want
	})
	p.w.detectedAt = time.Now()
}

func (p *player) allCallers() []*client {
	if p.second == nil {
		return p.callers
	}
	return append(slices.Clone(p.callers), p.second)
}

func (p *player) waitForPods(what string, isRight func(pods int) bool) {
	for _, c := range p.allCallers() {
		rig.Eventually(p.w.T, testbed.Timeout, func() error {
			if pods := c.recentPods(window); !isRight(pods) {
				return fmt.Errorf("%+v: %s is not %s: its last calls reached %d pods; %v", p.history, c.from.ID, what, pods, c)
			}
			return nil
		})
	}
}

func (p *player) waitBalanced() {
	if p.isBalanced() {
		p.waitForPods("load-balanced", func(pods int) bool { return pods == p.pods })
	}
}

// startSecondPod also opens a new HTTP/1.1 connection, now that the port has its findings.
func (p *player) startSecondPod() {
	p.harmless = append(p.harmless, p.newClient(p.w.neighbor).keepRequesting())
	if p.usesHTTP2() {
		p.second = p.newClient(p.w.secondWeb).keepCalling(150 * time.Millisecond)
	}
	if p.hasJobs && p.pods > 1 {
		p.later = append(p.later, p.newClient(p.w.jobs[1]).keepBusy(busyChannel{workers: 4}))
	}
}

// scale sets the number of endpoints.
func (p *player) scale(pods int) {
	if p.pods == 1 {
		return
	}
	api := p.w.API.Client.DiscoveryV1().EndpointSlices(p.w.API.NS)
	slice, err := api.Get(p.w.T.Context(), p.service, metav1.GetOptions{})
	must(p.w.T, err)
	for i := range slice.Endpoints {
		slice.Endpoints[i].Conditions.Ready = new(i < pods)
	}
	_, err = api.Update(p.w.T.Context(), slice, metav1.UpdateOptions{})
	must(p.w.T, err)
}

// connectToOnePod opens a channel once the Service has a single pod. It must be load-balanced when the others return.
func (p *player) connectToOnePod() {
	if !p.isBalanced() {
		return
	}
	p.waitForPods("with the only pod", func(pods int) bool { return pods == 1 })
	c := p.newClient(p.w.web).keepBusy(busyChannel{})
	rig.Until(p.w.T, testbed.Timeout, "a new channel has made a call", func() bool { return c.recentPods(1) > 0 })
	p.later = append(p.later, c)
}

func (p *player) optOut() {
	if p.optOutPatch != "" {
		services := p.w.API.Client.CoreV1().Services(p.w.API.NS)
		_, err := services.Patch(p.w.T.Context(), p.service, types.StrategicMergePatchType, []byte(p.optOutPatch), metav1.PatchOptions{})
		must(p.w.T, err)
	}
}

func (p *player) waitOptedOut() {
	if p.optOutPatch != "" {
		p.waitForPods("with one pod after the opt-out", func(pods int) bool { return pods == 1 })
	}
}

// check compares the clients with the controls, after all have ended.
func (p *player) check(t *testing.T) {
	t.Logf("repeat with -seed %d -seeds 1: %+v", p.seed, p.history)
	for _, c := range p.controls {
		if len(c.errors) > 0 || c.direct != 1 || c.redirected != 0 {
			t.Fatalf("a control was disturbed: %v", c)
		}
	}
	for _, c := range p.harmless {
		mayBeRedirected := c.from == p.w.web && p.isBalanced() || c.from == p.w.jobs[0] && p.pods > 1
		wasResetInAPause := c.mayPause && c.direct == 1 && c.redirected == 1
		hasReconnected := c.direct+c.redirected != 1 && !wasResetInAPause
		mayLose := 0
		if wasResetInAPause && p.w.stalledAround(c.redirectedAt) {
			mayLose = 1 // a client that resumes starts its next call before it notices the reset
		}
		if len(c.errors) > mayLose || hasReconnected || (c.redirected > 0 && !mayBeRedirected) {
			t.Errorf("%s was disturbed, unlike its control: %v", c.from.ID, c)
		}
	}
	for _, c := range p.later {
		if len(c.errors) > 0 || c.direct > 0 || c.redirected != 1 {
			t.Errorf("a later channel of %s has %v; want one redirected connection", c.from.ID, c)
		}
	}
	resets := 0
	if p.isBalanced() {
		resets = 1
	}
	for _, c := range p.callers {
		if len(c.errors) > resets || c.direct > 1 || c.redirected != resets {
			t.Errorf("a channel that keeps calling has %v; want at most %d resets", c, resets)
		}
	}
	if c := p.second; c != nil && (len(c.errors) > 0 || c.direct+c.redirected != 1 || c.redirected != resets) {
		t.Errorf("the workload's second pod has %v; want one connection, and %d redirected", c, resets)
	}
}
