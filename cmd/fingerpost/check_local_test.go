package main

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

func TestCheckFailsOnlyIfALocalAgentShouldRespond(t *testing.T) {
	dir := t.TempDir()
	hung, stopped, absent := filepath.Join(dir, "h"), filepath.Join(dir, "s"), filepath.Join(dir, "none", "s")
	listener, err := net.Listen("unix", hung)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for name, c := range map[string]struct {
		agent   localAgent
		cluster string
		fails   bool
	}{
		"hung":                        {localAgent{socket: hung}, "", true},
		"hung, named, with a cluster": {localAgent{socket: hung, isNamed: true}, "c", true},
		"stopped":                     {localAgent{socket: stopped, isRequested: true}, "", true},
		"wrong socket":                {localAgent{socket: absent, isNamed: true}, "", true},
		"before installation":         {localAgent{socket: absent, isRequested: true}, "", false},
		"workstation":                 {localAgent{socket: absent}, "c", false},
		"workstation, named":          {localAgent{socket: absent, isNamed: true}, "c", false},
		"no kubeconfig":               {localAgent{socket: stopped}, "", false},
	} {
		r := &preflight.Report{Cluster: c.cluster, AgentTimeout: 10 * time.Millisecond}
		err := c.agent.check(t.Context(), r)
		failed := r.Missing() == 1 && r.Findings[0].Code == diagnosis.AgentUnreachable.Code
		if err != nil || failed != c.fails || !failed && len(r.Findings) > 0 {
			t.Errorf("%s: %v, %+v", name, err, r.Findings)
		}
	}
}
