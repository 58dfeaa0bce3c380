//go:build integration

package hedging_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestExplainCallShowsTheHedgeDelay(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	s.addWorkload(m, "cart", hedged("10ms", cart+"/Say"))
	s.addWorkload(m, "plain", nil)
	m.Apply()
	m.StartSidecar(t, "delta", "prod/web")
	s.waitHedged(t, "cart", m.DialAuthority("cart"))
	s.checkSentOnce(t, "plain", m.DialAuthority("plain"), say)
	for authority, want := range map[string]bool{"cart:80": true, "localhost": true, "plain:80": false} {
		rig.Eventually(t, testbed.Timeout, func() error {
			text, errs, _ := testbed.RunCommand(t,
				"explain", "call", "-o", "wide", "--from", "prod/web", "--authority", authority, say, "--admin-socket", m.AdminSocket)
			if !strings.Contains(text, ": OK: ") || strings.Contains(text, "a second attempt starts after 10ms") != want {
				return fmt.Errorf("%s: want hedging %t:\n%s%s", authority, want, text, errs)
			}
			return nil
		})
	}
}

func TestExplainCallShowsAnIgnoredAnnotationOnce(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	s.addWorkload(m, "cart", hedged("soon", cart+"/Say"))
	m.Apply()
	m.StartSidecar(t, "delta", "prod/web")
	for _, authority := range []string{"cart:80", "localhost"} {
		rig.Eventually(t, testbed.Timeout, func() error {
			text, errs, _ := testbed.RunCommand(t,
				"explain", "call", "-o", "wide", "--from", "prod/web", "--authority", authority, say, "--admin-socket", m.AdminSocket)
			if strings.Count(text, `"soon"`) != 1 {
				return fmt.Errorf("%s: want one note about the invalid delay:\n%s%s", authority, text, errs)
			}
			return nil
		})
	}
}
