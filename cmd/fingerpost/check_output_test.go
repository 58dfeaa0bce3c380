package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

func TestCheckOutput(t *testing.T) {
	healthy := []preflight.Finding{
		{About: "node: agent", State: preflight.Note, Found: "no agent runs on this workstation"},
		{About: "native sidecars", State: preflight.Good, Found: "Kubernetes v1.37.2"},
	}
	problems := []preflight.Finding{
		{About: "GRPCRoutes", State: preflight.Note, Found: "not served", Means: "install the Gateway API CRDs"},
		{About: "rights of the agents", State: preflight.Unknown, Found: "forbidden"},
		{
			About:   "pods that do not start",
			State:   preflight.Missing,
			Found:   "pod fingerpost-x on node n1 failed to start",
			Means:   "fix the cause and upgrade again, or roll back",
			Inspect: "kubectl -n fingerpost describe pod fingerpost-x",
		},
	}
	optional := preflight.Finding{About: "HTTPRoutes", State: preflight.Note, Found: "not served", IsInformational: true}
	warning := func(kind *diagnosis.Kind, text string) preflight.Finding {
		p := kind.Raise("%s", text)
		if p.IsFailure() {
			p = p.Partly()
		}
		return preflight.Finding{About: kind.Code, State: preflight.Note, Found: text, Code: kind.Code, Severity: p.Severity}
	}
	warnings := []preflight.Finding{
		optional,
		warning(diagnosis.CallsNotOK, "all calls end with UNAUTHENTICATED"),
		warning(diagnosis.RouteUnresolved, strings.Repeat("begin ", 70)+"middle"+strings.Repeat(" end", 100)),
		warning(diagnosis.CallsFailing, "some calls fail"),
	}
	var namespaces []preflight.Finding
	for i := range 200 {
		namespaces = append(namespaces, preflight.Finding{
			About:   fmt.Sprint("namespace team-", i),
			State:   preflight.Missing,
			Found:   "enforces Pod Security baseline",
			Command: "helm upgrade fingerpost",
		})
	}
	install := preflight.Finding{
		About:   "what will work",
		State:   preflight.Good,
		Found:   "agents on 3 nodes",
		Means:   "install Fingerpost",
		Command: "helm install fingerpost",
	}
	for _, test := range []struct {
		name, formats string
		findings      []preflight.Finding
	}{
		{"healthy", "table wide", []preflight.Finding{optional}},
		{"warnings", "table", warnings},
		{"problems", "table wide json", problems},
		{"incomplete", "table", problems[:2]},
		{"not-installed", "table wide", []preflight.Finding{install, optional}},
		{"large", "table", slices.Concat(namespaces, problems, warnings[3:])},
	} {
		r := &preflight.Report{Node: "laptop", Cluster: "https://192.0.2.1", Findings: slices.Concat(healthy, test.findings)}
		var out strings.Builder
		for format := range strings.FieldsSeq(test.formats) {
			fmt.Fprintln(&out, "$ fingerpost check -o", format)
			if err := printCheck(&out, &cli.Output{Format: format}, r); err != nil {
				t.Fatal(err)
			}
		}
		golden.Check(t, "testdata/check-"+test.name+".golden", out.String())
	}
}
