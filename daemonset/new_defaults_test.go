//go:build integration

package daemonset_test

import (
	"regexp"
	"testing"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/releasetest"
	"github.com/fingerpost/fingerpost/tools"
)

func TestUpgradeStopsUntilTheStepsForNewDefaultsAreDone(t *testing.T) {
	t.Parallel()
	k := newHookKubelet(t, startCluster(t, "1.37"))
	k.helm = "helm"
	released := releasetest.Source(t, tools.LatestRelease, "daemonset/chart")
	k.accepted(t, "install fingerpost "+released+" --create-namespace --set platform=kind,image.tag=released")
	oldAgent := k.createAgentPod(t, "node")
	for _, namespace := range []string{"infra", "shared"} {
		k.run(t, "kubectl create namespace "+namespace)
		k.CreatePod(t, podtest.New(namespace, "auth", podtest.Annotation(annotations.Export, "*")))
	}
	mistyped := podtest.Annotation(annotations.RateLimits, "9/s, web 5")
	limited := k.CreatePod(t, podtest.New("shared", "limited", mistyped))

	t.Log("the upgrade prints all steps at once")
	k.refused(t, changeValues+"image.tag=next", "nothing was changed: new defaults", "export services", "shared/pod/limited")
	log := k.run(t, "kubectl -n fingerpost logs fingerpost-upgrade-check -c new-agent-image")
	flag := regexp.MustCompile("`(--set[^`]*)`").FindStringSubmatch(log)
	if flag == nil {
		t.Fatalf("no flag in\n%s", log)
	}

	t.Log("it succeeds once they are applied as printed")
	k.refused(t, changeValues+"image.tag=next "+flag[1], "shared/pod/limited")
	k.Remove(t, limited)
	k.refused(t, changeValues+"image.tag=next,agent.resources.limits=null "+flag[1], "without a memory limit")
	k.accepted(t, changeValues+"image.tag=next "+flag[1])
	exporters := ""
	for _, variable := range k.agents(t).Spec.Template.Spec.Containers[0].Env {
		if variable.Name == "FINGERPOST_EXPORT_FROM" {
			exporters = variable.Value
		}
	}
	if exporters != "infra,shared" {
		t.Errorf("the agents accept the exports of %q", exporters)
	}

	t.Log("the same findings do not stop later upgrades")
	k.Remove(t, oldAgent)
	k.createAgentPod(t, "next")
	k.accepted(t, changeValues+"agent.resources.limits=null")
}
