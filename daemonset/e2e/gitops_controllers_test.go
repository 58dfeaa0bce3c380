//go:build kind

package e2e_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// gitOpsTool describes how a tool manages the release in docs/guides/integrations.md.
type gitOpsTool struct {
	namespace string // of its controllers and of the guide's object
	manifests string // the URL of its latest release
	kind      string // of the guide's object
	source    string // a further manifest that the guide's object needs
	upgrade   string // a merge patch that sets the Helm value logs.format=text
	status    string // a JSONPath template, which prints settled when the tool has nothing left to do
	settled   string
}

func TestPublishedFlux(t *testing.T) {
	testGitOpsTool(t, "flux", gitOpsTool{
		namespace: "flux-system",
		manifests: "https://github.com/fluxcd/flux2/releases/latest/download/install.yaml",
		kind:      "HelmRelease",
		source: `
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: fingerpost, namespace: flux-system}
spec:
  interval: 10m
  url: https://git.example.com/fingerpost
  ref: {commit: COMMIT}
`,
		upgrade: `{"spec": {"values": {"logs": {"format": "text"}}}}`,
		status:  `{.status.conditions[?(@.type=="Ready")].status}`,
		settled: "True",
	})
}

func TestPublishedArgoCD(t *testing.T) {
	testGitOpsTool(t, "argocd", gitOpsTool{
		namespace: "argocd",
		manifests: "https://raw.githubusercontent.com/argoproj/argo-cd/stable/manifests/install.yaml",
		kind:      "Application",
		upgrade:   `{"spec": {"source": {"helm": {"valuesObject": {"logs": {"format": "text"}}}}}}`,
		status:    "{.status.operationState.phase} {.status.sync.status} {.status.health.status}",
		settled:   "Succeeded Synced Healthy",
	})
}

// testGitOpsTool installs, upgrades and removes Fingerpost with a tool. No call may fail, and none of the tool's
// controllers may restart.
func testGitOpsTool(t *testing.T, group string, tool gitOpsTool) {
	if os.Getenv("GROUP") != group {
		t.Skipf("needs the internet; make test-kind GROUP=%s runs it", group)
	}
	release := tool.release(t)
	mustApply(t, "{apiVersion: v1, kind: Namespace, metadata: {name: "+tool.namespace+"}}")
	kubectl(t, "-n", tool.namespace, "apply", "--server-side", "--force-conflicts", "-f", tool.manifests)
	kubectl(t, "-n", tool.namespace, "wait", "deployment", "--all", "--for=condition=Available", "--timeout", waitTimeout.String())
	before := tool.restarts(t)

	s := &smoke{gone: map[string]bool{}}
	s.run(t, []smokeStep{
		{"Install", func(t *testing.T) {
			mustApply(t, release)
			tool.waitSettled(t)
		}},
		{"Label", s.label},
		{"Upgrade", func(t *testing.T) {
			old := slices.Concat(pods(t, agents, agentLabel), pods(t, shop, "app"))
			kubectl(t, "-n", tool.namespace, "patch", tool.kind, agents, "--type=merge", "-p", tool.upgrade)
			kubectl(t, "-n", agents, "wait", "daemonset/"+agents, "--for=jsonpath={.metadata.generation}=2", "--timeout", waitTimeout.String())
			tool.waitSettled(t)
			checkOnlyFingerpostWasReplaced(t, old)
			checkBalanced(t)
		}},
		{"Unlabel", func(t *testing.T) {
			s.scenario.replaceCallers(t, func() {
				kubectl(t, "-n", shop, "label", "daemonset/caller", "fingerpost.dev/inject-")
				rolledOut(t, shop, "daemonset/caller")
			})
			waitCallingDirectly(t, callers)
		}},
		{"Remove", func(t *testing.T) {
			kubectl(t, "-n", tool.namespace, "delete", tool.kind, agents)
			t.Log(uninstallCluster(t, "--cleanup-image", "fingerpost:kind"))
			kubectl(t, "-n", agents, "wait", "daemonset/"+agents, "--for=delete", "--timeout", waitTimeout.String())
		}},
	})
	if n := tool.restarts(t) - before; n > 0 {
		t.Errorf("the containers in %s restarted %d times", tool.namespace, n)
	}
	if t.Failed() {
		status, err := tryKubectl(t, "-n", tool.namespace, "get", tool.kind, "-o", "yaml")
		t.Log(status, err)
	}
}

// release returns the guide's object and its source, for the image in the cluster and the checked-out commit.
func (tool gitOpsTool) release(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/guides/integrations.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("```yaml\n(apiVersion: .*\nkind: " + tool.kind + "\n[^`]*)```").FindSubmatch(page)
	if block == nil {
		t.Fatalf("the guide has no %s", tool.kind)
	}
	commit, err := run(t.Context(), "", "git", "-c", "safe.directory=*", "rev-parse", "HEAD")
	if err != nil {
		t.Fatal(err)
	}
	return edit(t, tool.source+"---\n"+string(block[1]),
		"REGISTRY/fingerpost", "fingerpost",
		"TAG", "kind",
		"https://git.example.com/fingerpost", os.Getenv("GITOPS_REPOSITORY"),
		"COMMIT", strings.TrimSpace(commit))
}

func (tool gitOpsTool) waitSettled(t *testing.T) {
	t.Helper()
	eventually(t, 2*waitTimeout, func() error {
		status, err := tryKubectl(t, "-n", tool.namespace, "get", tool.kind, agents, "-o", "jsonpath="+tool.status)
		if err == nil && status != tool.settled {
			return fmt.Errorf("the %s has the status %q, want %q", tool.kind, status, tool.settled)
		}
		return err
	})
	agentsReady(t)
	waitConsistent(t)
}

func (tool gitOpsTool) restarts(t *testing.T) (total int32) {
	t.Helper()
	for _, p := range pods(t, tool.namespace, "") {
		total += restarts(&p)
	}
	return total
}
