//go:build integration

package check_test

import (
	"os"
	"path/filepath"
)

// failUninstall leaves the release in the state uninstalling, as a refusal by an earlier release's hook does.
func failUninstall(u *user) {
	const hook = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: INVALID, annotations: {helm.sh/hook: pre-delete}}\n"
	chart := u.t.TempDir()
	u.do("cp -r daemonset/chart/. " + chart)
	must(u.t, os.WriteFile(filepath.Join(chart, "templates/hook.yaml"), []byte(hook), 0o600))
	u.do("helm upgrade fingerpost " + chart + " -n fingerpost --reuse-values && ! command helm uninstall fingerpost -n fingerpost")
	u.run(u.expect("Helm release", note, "uninstalling", "no deployed releases").Command)
	u.do("helm upgrade fingerpost daemonset/chart -n fingerpost --reuse-values")
}
