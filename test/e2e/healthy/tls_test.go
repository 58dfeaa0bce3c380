//go:build integration

package healthy_test

import (
	"fmt"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// podTLSLabel returns the TLS label of pods with a sidecar. Permissive pods have none, and follow their namespace.
func (w *world) podTLSLabel() string {
	if w.history.tls == mtls.Permissive {
		return ""
	}
	return w.history.tls
}

// switchToStrict follows the mTLS guide: it removes the only plaintext client, and then labels the namespace.
func (w *world) switchToStrict() {
	w.mobile.terminate()
	w.mobile = nil
	w.LabelNamespace(mtls.Strict)
	w.waitForStrictMode()
}

// waitForStrictMode waits until the node blocks plaintext to the client and to every server.
func (w *world) waitForStrictMode() {
	pods := []string{w.web.ID}
	for _, l := range w.servers {
		for _, s := range l.pods {
			pods = append(pods, w.qualified(s.name))
		}
	}
	rig.Eventually(w.T, testbed.Timeout, func() error {
		s := newSession(w.AdminSocket)
		defer s.close()
		var rows []mtls.PodStatus
		if err := s.get("/tls", &rows); err != nil {
			return err
		}
		isEnforced := map[string]bool{}
		for _, row := range rows {
			isEnforced[row.Pod] = row.Mode == mtls.Strict && !row.Unenforced
		}
		for _, pod := range pods {
			if !isEnforced[pod] {
				return fmt.Errorf("strict mode is not enforced for %s: %+v", pod, rows)
			}
		}
		return nil
	})
}
