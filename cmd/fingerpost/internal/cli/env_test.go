package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestQueriesCluster(t *testing.T) {
	const agentVariables = "FINGERPOST_KUBECONFIG FINGERPOST_CONTEXT"
	const socketVariable = "FINGERPOST_ADMIN_SOCKET"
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
		{name: "socket variable", variables: socketVariable, plugin: true, kubeconfig: true},
		{name: "socket variable and other variables", variables: socketVariable + " FINGERPOST_AS " + agentVariables},
		{name: "socket variable and --kubeconfig", variables: socketVariable, flags: "--kubeconfig=x", agent: true, want: true},
		{name: "socket variable and --context", variables: socketVariable, flags: "--context=x", agent: true, want: true},
		{name: "socket variable and --as", variables: socketVariable, flags: "--as=x", agent: true, want: true},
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

func TestMisspeltVariablesAreNamed(t *testing.T) {
	root, agent, status := &cobra.Command{Use: "fingerpost"}, &cobra.Command{Use: "agent"}, &cobra.Command{Use: "status"}
	agent.Flags().String("locality", "", "")
	agent.Flags().Int("egress-port", 0, "")
	status.Flags().String("output", "", "")
	root.AddCommand(agent, status)
	got := UnknownVariables(agent, []string{
		"FINGERPOST_LOCALTY", "FINGERPOST_EGRES_PORT", "FINGERPOST_SOMETHING_ELSE",
		"FINGERPOST_LOCALITY", "FINGERPOST_OUTPUT", "PATH", "LOCALTY", "FINGERPOST_NODE_IP", "FINGERPOST_E2E_HOST",
		// Set by the kubelet for the Services fingerpost and fingerpost-controller.
		"FINGERPOST_SERVICE_HOST", "FINGERPOST_SERVICE_PORT", "FINGERPOST_PORT", "FINGERPOST_PORT_9641_TCP_ADDR",
		"FINGERPOST_CONTROLLER_SERVICE_HOST", "FINGERPOST_CONTROLLER_SERVICE_PORT_HTTPS", "FINGERPOST_CONTROLLER_PORT",
	})
	want := []string{
		"FINGERPOST_EGRES_PORT does not match any flag in this version; did you mean FINGERPOST_EGRESS_PORT?",
		"FINGERPOST_LOCALTY does not match any flag in this version; did you mean FINGERPOST_LOCALITY?",
		"FINGERPOST_SOMETHING_ELSE does not match any flag in this version",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
