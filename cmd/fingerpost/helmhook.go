package main

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/upgradecheck"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// selectUpgradeHook replaces the command line with a pre-upgrade hook if the environment requests one. Charts run these
// hooks from images of any release. An image without the hook ignores the variable, whereas an unknown argument would
// fail the upgrade. Later charts depend on the variables' names.
func selectUpgradeHook(root *cobra.Command) {
	if namespace := os.Getenv("FINGERPOST_UPGRADE_CHECK_NAMESPACE"); namespace != "" {
		root.SetArgs([]string{"helm-hook", "pre-upgrade", "--agents-namespace", namespace})
	}
	if namespace := os.Getenv("FINGERPOST_SIDECAR_CHECK_NAMESPACE"); namespace != "" {
		root.SetArgs([]string{"helm-hook", "check-sidecars", "--agents-namespace", namespace})
	}
	if namespace := os.Getenv("FINGERPOST_NODE_CHECK_NAMESPACE"); namespace != "" {
		root.SetArgs([]string{"helm-hook", "check-nodes", "--agents-namespace", namespace})
	}
}

// checkNewDefaults is the part of the pre-upgrade hook that depends on the new agents' flags, so the chart requests it from
// "agent --dry-run". It does nothing otherwise.
func checkNewDefaults(cmd *cobra.Command, env *cli.Env, listsExporters, impliesIdentity bool) error {
	namespace := os.Getenv("DEFAULTS_CHECK_NAMESPACE") // the agent warns about a FINGERPOST_ variable that sets no flag
	if namespace == "" {
		return nil
	}
	config, err := env.RESTConfig()
	if err != nil {
		return err
	}
	api, err := kubeclient.New(config)
	if err != nil {
		return err
	}
	defer api.Close()
	settings := upgradecheck.Settings{
		ListsExporters:   listsExporters,
		EnforcesPolicies: os.Getenv("DEFAULTS_CHECK_POLICIES") != "",
		LacksMemoryLimit: os.Getenv("DEFAULTS_CHECK_NO_MEMORY_LIMIT") != "" && os.Getenv("GOMEMLIMIT") == "",
	}
	err = upgradecheck.Defaults(cmd.Context(), api, namespace, settings, cmd.OutOrStdout())
	if impliesIdentity {
		err = errors.Join(err, upgradecheck.Identity(cmd.Context(), api, namespace, cmd.OutOrStdout()))
	}
	return err
}

// newHelmHook returns the command that the chart's hooks run.
func newHelmHook() *cobra.Command {
	var env cli.Env
	var namespace string
	cmd := &cobra.Command{
		Use:       "helm-hook pre-upgrade|check-sidecars|check-nodes|pre-delete",
		Short:     "Run a hook of the Helm chart",
		Hidden:    true,
		ValidArgs: []string{"pre-upgrade", "check-sidecars", "check-nodes", "pre-delete"},
		Args:      cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			config, err := env.RESTConfig()
			if err != nil {
				return err
			}
			api, err := kubeclient.New(config)
			if err != nil {
				return err
			}
			defer api.Close()
			switch args[0] {
			case "pre-upgrade":
				return upgradecheck.Watch(cmd.Context(), api, namespace, cmd.OutOrStdout())
			case "check-sidecars":
				return upgradecheck.Sidecars(cmd.Context(), api, namespace, os.Getenv("POD_NAME"), cmd.OutOrStdout())
			case "check-nodes":
				return upgradecheck.Nodes(cmd.Context(), api, namespace, os.Getenv("POD_NAME"), cmd.OutOrStdout())
			}
			pod := os.Getenv("FINGERPOST_UNINSTALL_CHECK_POD")
			return uninstall.WaitForDependents(cmd.Context(), api, namespace, pod, cmd.OutOrStdout())
		},
	}
	env.AddFlags(cmd)
	cmd.Flags().StringVar(&namespace, "agents-namespace", uninstall.DefaultNamespace, "`namespace` of the agents")
	return cmd
}

// addDryRunFlag adds the flag with which the pre-upgrade hook runs a component.
func addDryRunFlag(cmd *cobra.Command, dryRun *bool) {
	cmd.Flags().BoolVar(dryRun, "dry-run", false, "validate the configuration, then exit")
	// FINGERPOST_DRY_RUN may be set for other commands.
	_ = cmd.Flags().SetAnnotation("dry-run", cli.OwnEnvironment, []string{""})
}
