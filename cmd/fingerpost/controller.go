package main

import (
	"cmp"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// minCertificateLifetime leaves time for renewal, given that expiry times are rounded down to whole seconds.
const minCertificateLifetime = 4 * time.Second

func newController() *cobra.Command {
	var env cli.Env
	var dryRun bool
	log := agent.Defaults() // validates the flags shared with the agent
	o := controller.Options{}
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Run the cluster controller",
		Long: `Run the cluster controller. It provides the certificate authority for mTLS and
for xDS over TLS, the admission webhook for sidecar injection, and a read-only
API for users with namespace-scoped access. The Helm chart installs it with
controller.enabled=true.

Multiple replicas can run concurrently. While the controller is down, existing
traffic continues, but no certificates are issued and new clients cannot use xDS
over TLS. See docs/operations/controller.md.`,
		Example: `  # Run outside the cluster
  fingerpost controller --kubeconfig admin.conf --namespace fingerpost`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log.NodeName, log.HTTPAddress = "controller", o.HTTPAddress
			if err := log.Check(); err != nil {
				return err
			}
			o.Namespace = cmp.Or(o.Namespace, os.Getenv("POD_NAMESPACE"))
			if o.Namespace == "" {
				return cli.UsageError("--namespace is required outside a pod: specify the agents' namespace")
			}
			if len(validation.IsDNS1123Label(o.Namespace)) > 0 {
				return cli.UsageError("invalid --namespace %q: must be a DNS label", o.Namespace)
			}
			if _, _, err := net.SplitHostPort(o.Address); err != nil {
				return cli.UsageError("invalid --address %q: must be HOST:PORT", o.Address)
			}
			switch {
			case o.CertificateLifetime < minCertificateLifetime:
				return cli.UsageError("invalid --certificate-lifetime %s: must be at least %s",
					o.CertificateLifetime, minCertificateLifetime)
			case o.RotationDelay <= 0:
				return cli.UsageError("invalid --rotation-delay %s: must be positive", o.RotationDelay)
			case o.RotationTimeout <= 0:
				return cli.UsageError("invalid --rotation-timeout %s: must be positive", o.RotationTimeout)
			}
			sidecar := injection.Options{Image: o.SidecarImage, EgressPort: o.EgressPort, Resources: o.SidecarResources}
			if err := sidecar.Validate(); err != nil {
				return cli.UsageError("%w", err)
			}
			o.Logger, o.Version = log.Logger(), buildVersion()
			warnUnknownVariables(cmd, o.Logger)
			if dryRun {
				return nil
			}
			env.Log = o.Logger
			var err error
			if o.API, err = env.RESTConfig(); err != nil {
				return err
			}
			applyMemoryLimit()
			return controller.Run(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	env.AddFlags(cmd)
	addDryRunFlag(cmd, &dryRun)
	f.StringVar(&o.Namespace, "namespace", "", "`namespace` of the controller and the agents (default: $POD_NAMESPACE)")
	f.StringVar(&o.AgentAccount, "agent-account", "fingerpost",
		"service `account` of the agents; only this account may request certificates")
	f.StringVar(&o.Address, "address", ":"+strconv.Itoa(protocol.ControllerPort),
		"listen `address` of the HTTPS server")
	f.StringVar(&o.HTTPAddress, "http-address", "127.0.0.1:9645",
		"listen `address` for /live, /ready and /metrics; empty to disable")
	f.DurationVar(&o.CertificateLifetime, "certificate-lifetime", ca.DefaultPodLifetime,
		"lifetime of pod certificates, which are renewed at half their lifetime")
	f.DurationVar(&o.RotationDelay, "rotation-delay", ca.DefaultDelay,
		"time before a new CA starts signing, so that kubelets can update the trust bundle in pods")
	f.DurationVar(&o.RotationTimeout, "rotation-timeout", ca.DefaultAgentTimeout,
		"additional time that a new CA waits for agents that have not confirmed it")
	f.BoolVar(&o.RemovalGuards, "removal-guards", false,
		"maintain admission policies that deny deleting AuthorizationPolicies, a needed controller or your own CA by accident")
	f.StringVar(&o.SidecarImage, "sidecar-image", injection.DefaultImage, "`image` of injected sidecars")
	addResourceFlags(cmd, (*injection.Resources)(&o.SidecarResources))
	f.Uint16Var(&o.EgressPort, "egress-port", injection.DefaultEgressPort,
		"the agents' --egress-port; other containers of an injected pod must not use it")
	f.StringVar(&log.LogFormat, "log-format", log.LogFormat, "log format: text or json")
	f.StringVar(&log.LogLevel, "log-level", log.LogLevel, "log level: debug, info, warn or error")
	cli.Complete(cmd, "log-format", "text", "json")
	cli.Complete(cmd, "log-level", "debug", "info", "warn", "error")
	return cmd
}
