package main

import (
	"errors"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
)

func TestExitCodeOfCheck(t *testing.T) {
	failure := preflight.Finding{About: "agents", State: preflight.Missing}
	note := preflight.Finding{About: "calls", State: preflight.Note}
	unknown := preflight.Finding{About: "controller", State: preflight.Unknown}
	unknownKernel := preflight.Finding{About: "node: kernel", State: preflight.Unknown}
	for name, c := range map[string]struct {
		cluster  string
		findings []preflight.Finding
		want     int
	}{
		"a note":                      {"https://cluster", []preflight.Finding{note}, 0},
		"a failure":                   {"https://cluster", []preflight.Finding{failure}, exitFailed},
		"an unknown result":           {"https://cluster", []preflight.Finding{note, unknown}, exitIncomplete},
		"both":                        {"https://cluster", []preflight.Finding{unknown, failure}, exitFailed},
		"the kernel of a workstation": {"https://cluster", []preflight.Finding{unknownKernel}, 0},
		"the kernel of a node":        {"", []preflight.Finding{unknownKernel}, exitIncomplete},
	} {
		err := checkResult(&preflight.Report{Cluster: c.cluster, Findings: c.findings})
		got := 0
		if _, isIncomplete := errors.AsType[*incompleteError](err); isIncomplete {
			got = exitIncomplete
		} else if err != nil {
			got = exitFailed
		}
		if got != c.want {
			t.Errorf("%s: exit code %d (%v), want %d", name, got, err, c.want)
		}
	}
}
