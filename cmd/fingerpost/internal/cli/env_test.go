package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestQueriesCluster(t *testing.T) {
	const agentVariables = "FINGERPOST_KUBECONFIG FINGERPOST_CONTEXT"
	for _, tc := range []struct {
		name, flags, variables           string
		plugin, agent, inPod, kubeconfig bool
		want                             bool
	}{
		{name: "nothing configured"},
		{name: "kubeconfig", kubeconfig: true, want: true},
		{name: "kubeconfig and agent", kubeconfig: true, agent: true},
		{name: "kubeconfig in a pod", kubeconfig: true, inPod: true},
		{name: "plugin", plugin: true, agent: true, want: true},
		{name: "--admin-socket", flags: "--admin-socket=x --context=x", plugin: true},
		{name: "--kubeconfig", flags: "--kubeconfig=x", agent: true, want: true},
		{name: "--as", flags: "--as=x", agent: true, want: true},
		{name: "--context in an agent's container", flags: "--context=x", agent: true, inPod: true, want: true},
		{name: "variables on a node", variables: agentVariables, agent: true, want: true},
		{name: "variables in another pod", variables: agentVariables, inPod: true, want: true},
		{name: "variables in an agent's container", variables: agentVariables, agent: true, inPod: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := func(exists bool) string {
				if exists {
					return t.TempDir()
				}
				return filepath.Join(t.TempDir(), "missing")
			}
			t.Setenv("KUBECONFIG", path(tc.kubeconfig))
			t.Setenv("KUBERNETES_SERVICE_HOST", map[bool]string{true: "127.0.0.1"}[tc.inPod])
			for name := range strings.FieldsSeq(tc.variables) {
				t.Setenv(name, "x")
			}
			env, cmd := Env{Plugin: tc.plugin}, &cobra.Command{}
			env.AddQueryFlags(cmd)
			cmd.Flags().String("admin-socket", "", "")
			if err := cmd.ParseFlags(strings.Fields(tc.flags)); err != nil {
				t.Fatal(err)
			}
			if err := SetFromEnvironment(cmd.Flags()); err != nil {
				t.Fatal(err)
			}
			if got := env.QueriesCluster(cmd, path(tc.agent)); got != tc.want {
				t.Errorf("got %t, want %t", got, tc.want)
			}
		})
	}
}

func TestContextWithoutServerIsAnError(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(path, []byte("contexts: [{name: broken, context: {cluster: missing}}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", path)
	var env Env
	env.Kubeconfig.Context = "broken"
	if config, err := env.RESTConfig(); err == nil || !strings.Contains(err.Error(), `"broken"`) {
		t.Errorf("got %v, %v, want an error that names the context", config, err)
	}
}
