//go:build integration

package ca

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

const year = 365 * 24 * time.Hour

var web = mtls.Identity{Namespace: "shop", ServiceAccount: "web", Workload: "web", UID: "1"}

// addAgent returns the UID of a new agent's pod.
func (w *world) addAgent(node string) string {
	w.t.Helper()
	pod := podtest.New(w.namespace, "agent-"+node, podtest.OnNode(node), podtest.Account("default"))
	return string(w.CreatePod(w.t, pod).UID)
}

// signAfter advances the clock and checks which CA signs.
func (w *world) signAfter(d time.Duration, controller *Authorities, issuer string) *x509.Certificate {
	w.t.Helper()
	w.now = w.now.Add(d)
	w.sync(controller)
	answer, err := controller.SignPod(newRequest(w.t, newKey(w.t)), web)
	if err != nil {
		w.t.Fatal(err)
	}
	leaf := decodePEM(answer.Chain)[0]
	if leaf.Issuer.CommonName != issuer {
		w.t.Fatalf("%s signs, want %s", leaf.Issuer.CommonName, issuer)
	}
	return leaf
}

func TestSilentAgentHoldsANewCABackForALimitedTime(t *testing.T) {
	for name, test := range map[string]struct{ oldCA, wait time.Duration }{
		"until the timeout":                    {year, DefaultDelay + DefaultAgentTimeout},
		"until shortly before the old CA ends": {30 * time.Minute, 30*time.Minute - lastRenewal},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.setSecret(newCA(t, "old", w.now, test.oldCA, nil))
			controller := w.synced()
			w.addAgent("dead")
			w.setSecret(newCA(t, "new", w.now, year, nil))
			w.sync(controller)
			controller.Confirm(w.addAgent("alive"), controller.Bundle())
			w.signAfter(test.wait-10*time.Second, controller, "old")
			if nodes := controller.AwaitedNodes(); !slices.Equal(nodes, []string{"dead"}) {
				t.Errorf("the CA waits for %v", nodes)
			}
			w.signAfter(controller.NextSync(time.Minute), controller, "new")
			controller.options.Delay = year
			w.signAfter(0, controller, "new")
		})
	}
}

func TestOldCAIsTrustedUntilItsLastCertificateHasExpired(t *testing.T) {
	w := newWorld(t)
	w.addAgent("dead")
	w.setSecret(newCA(t, "old", w.now, year, nil))
	controller := w.controller()
	controller.options.PodLifetime = 7 * 24 * time.Hour
	w.sync(controller)
	w.setSecret(newCA(t, "new", w.now, year, nil))
	w.sync(controller)
	last := w.signAfter(DefaultAgentTimeout, controller, "old")

	controller = w.controller() // with a shorter lifetime
	w.signAfter(DefaultDelay, controller, "new")
	w.signAfter(last.NotAfter.Sub(w.now), controller, "new")
	if n := len(w.published()); n != 2 {
		t.Errorf("%d CAs are trusted when the last certificate expires", n)
	}
	w.signAfter(time.Hour, controller, "new")
	if n := len(w.published()); n != 1 {
		t.Errorf("%d CAs are trusted an hour later", n)
	}
}

func TestCAThatIsReplacedWhileItWaitsNeverSigns(t *testing.T) {
	w := newWorld(t)
	agent := w.addAgent("n1")
	w.setSecret(newCA(t, "old", w.now, year, nil))
	controller := w.synced()
	for i := range maxAuthorities + 1 {
		controller.Confirm(agent, controller.Bundle())
		w.setSecret(newCA(t, fmt.Sprint("new-", i), w.now, year, nil))
		w.signAfter(time.Minute, controller, "old")
	}
	w.signAfter(DefaultDelay, controller, "old") // the agent has confirmed only earlier CAs
	controller.Confirm(agent, controller.Bundle())
	w.signAfter(0, controller, fmt.Sprint("new-", maxAuthorities))
}

func TestCAWhoseConstraintsForbidPodsStillSignsForAgents(t *testing.T) {
	w := newWorld(t)
	w.setSecret(newCA(t, "narrow", w.now, year, func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"svc", "fingerpost-controller"} }))
	controller, request := w.synced(), newRequest(t, newKey(t))
	if _, err := controller.Sign(request, Names{}); err != nil {
		t.Error(err)
	}
	if _, err := controller.SignPod(request, web); err == nil || !strings.Contains(err.Error(), "clients would reject") {
		t.Errorf("got %v", err)
	}
}
