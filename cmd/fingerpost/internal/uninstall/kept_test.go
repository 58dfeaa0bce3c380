//go:build integration

package uninstall_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// storedPolicy has rules that admission accepts only in a policy that already exists.
const storedPolicy = `
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: cart, namespace: default, labels: {team: shop}}
spec:
  targetRefs: [{kind: Namespace}]
  rules:
    - {name: all, sources: [{type: ServiceAccount, serviceAccount: {name: admin}}]}
    - {name: service, sources: [{type: ServiceAccount, serviceAccount: {name: web}}], grpc: [{service: shop.Cart}]}
`

func TestPoliciesAreSavedAndAProvidedCAIsKept(t *testing.T) {
	c := newCluster(t)
	daemonset, err := filepath.Abs("../../../../daemonset")
	if err != nil {
		t.Fatal(err)
	}
	component := filepath.Join(daemonset, "components/controller")
	installCRD := "kubectl apply -f " + component + "/authorization.yaml && kubectl wait --for=condition=Established crd/" + authz.CRDName
	installRules := "kubectl apply -f " + component + "/authorization-rules.yaml"
	c.shell("kubectl apply -k " + daemonset + "/base && " + installCRD + " && kubectl create -f - <<END" + storedPolicy + "END")
	c.shell(installRules + " -f " + component + "/controller.yaml")
	controllers := controllertest.NewCluster(t, c.APIServer)
	controllers.Namespace = agents
	_, stop := controllers.StartControllerWith(func(o *controller.Options) { o.RemovalGuards = true })
	c.shell("kubectl -n fingerpost annotate secret fingerpost-ca fingerpost.dev/made-ca-")
	rig.Until(t, controllertest.Timeout, "the guards exist", func() bool {
		return strings.Count(c.shell("kubectl get validatingadmissionpolicybindings -o name"), "fingerpost-keep-") == 2
	})
	stop()
	remove := func() (string, error) {
		return c.run(t.Context(), c.Config, func(o *uninstall.Options) { o.SkipNodes = true })
	}

	t.Log("without a copy, the agents and the policies stay")
	dir := t.TempDir()
	t.Chdir(dir)
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	out, err := remove()
	if err == nil || !strings.Contains(err.Error(), "writable directory") || !slices.Contains(c.left(), "DaemonSet fingerpost/fingerpost") {
		t.Fatalf("%v\n%s", err, out)
	}

	t.Log("the command removes everything except the CA")
	dir = t.TempDir()
	t.Chdir(dir)
	out, err = remove()
	restore := regexp.MustCompile(`kubectl apply -f .*`).FindAllString(out, -1)
	if err != nil || len(restore) != 1 || !strings.Contains(out, "kept Secret fingerpost/fingerpost-ca") {
		t.Fatalf("%v\n%s", err, out)
	}
	if left := c.left(); !slices.Equal(left, []string{"Namespace /fingerpost", "Secret fingerpost/fingerpost-ca"}) {
		t.Errorf("left: %q", left)
	}

	t.Log("the printed command restores the policy in a new installation")
	c.shell(installCRD + " && " + installRules)
	rig.Until(t, controllertest.Timeout, "admission checks the rules", func() bool {
		return strings.Contains(c.shell("kubectl create --dry-run=server -f - <<END || true"+storedPolicy+"END"), "would allow all")
	})
	c.shell("cd " + dir + " && " + restore[0])
	const fields = "{.metadata.labels.team} {.spec.rules[0].allCalls} {.spec.rules[1].grpc[0].methods}"
	if got := c.shell("kubectl get fpauthz cart -o jsonpath='" + fields + "'"); got != `shop true ["*"]` {
		t.Errorf("the restored policy has %s", got)
	}

	c.shell("kubectl -n fingerpost delete secret fingerpost-ca")
	if out, err := remove(); err != nil || len(c.left()) > 0 {
		t.Errorf("%v, left: %q\n%s", err, c.left(), out)
	}
}
