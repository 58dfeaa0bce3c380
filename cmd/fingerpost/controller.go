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

// minCertificateLifetime leaves time for a renewal: the end of a certificate is rounded down to a second.
const minCertificateLifetime = 4 * time.Second

func newController() *cobra.Command {
	var env cli.Env
	log := agent.Defaults() // checks the flags that the agent has as well
	o := controller.Options{}
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Run the controller of this cluster",
		Long: `Run the controller of this cluster, with the CA for TLS between pods and for
clients that reach their agent by TLS, the admission webhook for injection, and
the read-only API for users who are no administrators.
The chart installs it with controller.enabled=true.

Several controllers may run at the same time. While none runs, everything goes on
but new certificates and new clients by TLS.`,
		Example: `  kubectl -n fingerpost logs deploy/fingerpost-controller
  fingerpost controller --kubeconfig admin.conf --namespace fingerpost`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log.NodeName, log.HTTPAddress = "controller", o.HTTPAddress
			if err := log.Check(); err != nil {
				return err
			}
			o.Namespace = cmp.Or(o.Namespace, os.Getenv("POD_NAMESPACE"))
			if o.Namespace == "" {
				return cli.UsageError("--namespace is needed outside of a pod: say the one of the agents")
			}
			if len(validation.IsDNS1123Label(o.Namespace)) > 0 {
				return cli.UsageError("--namespace %q is not a namespace", o.Namespace)
			}
			if _, _, err := net.SplitHostPort(o.Address); err != nil {
				return cli.UsageError("--address %q: say HOST:PORT", o.Address)
			}
			switch {
			case o.CertificateLifetime < minCertificateLifetime:
				return cli.UsageError("--certificate-lifetime %s: say %s or more", o.CertificateLifetime, minCertificateLifetime)
			case o.RotationDelay <= 0:
				return cli.UsageError("--rotation-delay %s: say more than 0s", o.RotationDelay)
			case o.RotationTimeout <= 0:
				return cli.UsageError("--rotation-timeout %s: say more than 0s", o.RotationTimeout)
			}
			if err := (injection.Options{Image: o.SidecarImage, EgressPort: o.EgressPort}).Validate(); err != nil {
				return cli.UsageError("%w", err)
			}
			o.Logger, o.Version = log.Logger(), buildVersion()
			warnOfVariables(cmd, o.Logger)
			env.Log = o.Logger
			var err error
			if o.API, err = env.RESTConfig(); err != nil {
				return err
			}
			return controller.Run(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	env.AddFlags(cmd)
	f.StringVarP(&o.Namespace, "namespace", "n", "", "`namespace` of the controller and the agents (default: POD_NAMESPACE)")
	f.StringVar(&o.AgentAccount, "agent-account", "fingerpost", "service `account` of the agents, which alone may ask for certificates")
	f.StringVar(&o.Address, "address", ":"+strconv.Itoa(protocol.ControllerPort), "`address` of the HTTPS server")
	f.StringVar(&o.HTTPAddress, "http-address", "127.0.0.1:9645", "`address` of /live, /ready and /metrics; empty: off")
	f.DurationVar(&o.CertificateLifetime, "certificate-lifetime", ca.DefaultPodLifetime, "how long the certificate of a pod is valid; it is renewed after half of that")
	f.DurationVar(&o.RotationDelay, "rotation-delay", ca.DefaultDelay, "how long a new CA waits before it signs, so that kubelets update the ConfigMaps in pods")
	f.DurationVar(&o.RotationTimeout, "rotation-timeout", ca.DefaultAgentTimeout, "how much longer a new CA waits for agents that do not confirm it")
	f.StringVar(&o.SidecarImage, "sidecar-image", injection.DefaultImage, "`image` of injected sidecars")
	f.Uint16Var(&o.EgressPort, "egress-port", injection.DefaultEgressPort, "the agents' --egress-port, which no other container of an injected pod may have")
	f.StringVar(&log.LogFormat, "log-format", log.LogFormat, "text or json")
	f.StringVar(&log.LogLevel, "log-level", log.LogLevel, "debug, info, warn or error")
	cli.Complete(cmd, "log-format", "text", "json")
	cli.Complete(cmd, "log-level", "debug", "info", "warn", "error")
	return cmd
}
