//go:build integration

package injection_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestUninjectKeepsTheSelectorValid(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	workload := func(apiVersion, kind, selector string) []byte {
		return fmt.Appendf(nil, `apiVersion: %s
kind: %s
metadata: {name: web}
spec:
  selector: %s
  template:
    metadata: {labels: {app: web, fingerpost.dev/inject: envoy, fingerpost.dev/tls: strict}}
    spec: {containers: [{name: app, image: app}]}
`, apiVersion, kind, selector)
	}
	for _, in := range [][]byte{
		workload("apps/v1", "Deployment", "{matchLabels: {app: web, fingerpost.dev/tls: strict}}"),
		workload("apps/v1", "DaemonSet", "{matchLabels: {app: web, fingerpost.dev/inject: envoy}}"),
		workload("apps/v1", "ReplicaSet", "{matchLabels: {app: web}, matchExpressions: [{key: fingerpost.dev/tls, operator: Exists}]}"),
		workload("v1", "ReplicationController", "{app: web, fingerpost.dev/tls: strict}"),
	} {
		out, outcomes := uninject(t, in)
		if bytes.Contains(out, []byte("fingerpost.dev/")) || !strings.Contains(outcomes[0].Warnings, "recreate the workload") {
			t.Errorf("got\n%s\nwith warnings %q", out, outcomes[0].Warnings)
		}
		if err := dryRunObject(t, s.Dynamic(t), ns, objects(t, out)[0]); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	}
	in := workload("apps/v1", "Deployment", "{matchLabels: {fingerpost.dev/tls: strict}}")
	if _, _, err := injection.Uninject([]injection.File{{Data: in}}); err == nil || !strings.Contains(err.Error(), "selector would be empty") {
		t.Errorf("with no other label in the selector: %v", err)
	}
}
