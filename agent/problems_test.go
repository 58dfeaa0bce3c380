//go:build linux

package agent

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

func TestOneNamespaceCannotDisplaceTheProblemsOfAnother(t *testing.T) {
	slow := diagnosis.ClientSlow.Raise("slow")
	problems := []Problem{slow.For(diagnosis.Pod("ads/x")), slow.For(diagnosis.Pod("shop/web"))}
	for i := range 2 * maxProblems {
		problems = append(problems, diagnosis.ConfigRejected.Raise("error %d", i).For(diagnosis.Pod("ads/x")))
	}
	kept := limitPerNamespace(problems)
	if len(kept) != maxProblems+1 || !slices.ContainsFunc(kept, func(p Problem) bool { return p.HasPod("shop/web") }) {
		t.Errorf("kept %d problems: %v", len(kept), kept)
	}
}

func TestCatalogHasTheReleasedEventReasons(t *testing.T) {
	for kind, want := range map[*diagnosis.Kind]string{
		diagnosis.RedirectionFailed: report.ReasonNotRedirected,
		diagnosis.IdentityFailed:    report.ReasonNotRedirected,
		diagnosis.StrictModeFailed:  report.ReasonStrictNotEnforced,
		diagnosis.StrictPodHeld:     report.ReasonStrictPodHeld,
		diagnosis.TunnelNotClosed:   report.ReasonTunnelNotClosed,
		diagnosis.ConfigRejected:    report.ReasonRejected,
		diagnosis.SidecarUndersized: wellknown.ReasonUndersized,
	} {
		if kind.Event != want {
			t.Errorf("%s has the reason %q, want %q", kind.Code, kind.Event, want)
		}
	}
}
