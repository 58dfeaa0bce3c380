package main

import (
	"cmp"
	"context"
	"os"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// gcPercent is the default of GOGC.
const gcPercent = 40

var limitFlags = []string{"collect-limit", "peer-fetch-limit", "transcode-limit", "work-limit"}

func newAgent() *cobra.Command {
	var env cli.Env
	var dryRun bool
	c := agent.Defaults()
	identity, observe, reset := true, true, true
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run the node agent",
		Long: `Run the node agent. It watches pods, discovers their gRPC services by reflection,
and serves xDS (ADS) on a Unix socket to the sidecars and proxyless gRPC clients
on its node. It runs until it receives SIGTERM or SIGINT, and logs to standard
error.

With --takeover, a running agent hands its sockets to the new agent without
disrupting clients. The old agent keeps running until it is stopped, and resumes
serving if the new agent exits first.

If the agent has CAP_NET_ADMIN and uses the host network, the kernel
authenticates each client's pod. Otherwise the agent trusts the client's node.id.
With --redirect or an explicit --identity, it rejects unauthenticated clients.
"fingerpost proxies -o wide" shows how each client was authenticated.

Calls between pods use plaintext HTTP/2 unless mTLS is enabled for them; see
docs/guides/mtls.md.`,
		Example: `  # Run in a DaemonSet
  fingerpost agent --node-name "$NODE_NAME"

  # Run without a cluster, reading Kubernetes objects from a file
  fingerpost agent --source file:pods.yaml --ads-socket /tmp/fp/ads.sock --admin-socket /tmp/fp-admin/admin.sock`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, name := range limitFlags {
				// An empty value would be indistinguishable from an unset flag.
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return cli.UsageError("invalid --%s \"\": must be a positive integer", name)
				}
			}
			if os.Getenv("GOGC") == "" {
				// An agent runs on every node, so trade GC CPU time for a smaller heap.
				debug.SetGCPercent(gcPercent)
			}
			applyMemoryLimit()
			c.NodeName = cmp.Or(c.NodeName, os.Getenv("NODE_NAME"))
			c.PodName = os.Getenv("POD_NAME")
			c.LeaseNamespace = cmp.Or(os.Getenv("POD_NAMESPACE"), c.LeaseNamespace)
			c.Version = buildVersion()
			c.Kubeconfig, c.KubeContext = env.Kubeconfig.Path, env.Kubeconfig.Context
			c.NoIdentity, c.NoObserve, c.NoReset = !identity, !observe, !reset
			c.ExpectIdentity = identity && cmd.Flags().Changed("identity")
			needsIdentity := c.ExpectIdentity || identity && c.Redirect
			impliesIdentity := needsIdentity && !cmd.Flags().Changed("require-identity")
			if impliesIdentity {
				c.RequireIdentity = true
			}
			if strings.HasPrefix(c.Source, "file:") && !cmd.Flags().Changed("state-dir") {
				// Different files may reuse a UID for different services, so a checkpoint could be wrong.
				c.StateDir = ""
			}
			if c.ExportDefault == "all" && !cmd.Flags().Changed("export-from") {
				c.ExportFrom = nodecache.ExportAll // that flag is the operator's consent
			}
			warnUnknownVariables(cmd, c.Logger())
			if dryRun {
				if err := checkAgentConfig(cmd.Context(), &c); err != nil {
					return err
				}
				return checkNewDefaults(cmd, &env, cmd.Flags().Changed("export-from") || c.ExportFrom != "", impliesIdentity)
			}
			return agent.Run(cmd.Context(), c)
		},
	}
	f := cmd.Flags()
	f.StringVar(&c.NodeName, "node-name", c.NodeName,
		"name of this node (default: $NODE_NAME, or the hostname with a file source)")
	f.StringVar(&c.Source, "source", c.Source,
		"source of Kubernetes objects: kube (the API server) or file:PATH (a YAML or JSON file, or a directory tree)")
	env.AddFlags(cmd)
	addDryRunFlag(cmd, &dryRun)
	f.StringVar(&c.ADSSocket, "ads-socket", c.ADSSocket, "`path` of the ADS socket; pods mount its directory read-only")
	f.StringVar(&c.AdminSocket, "admin-socket", c.AdminSocket,
		"`path` of the admin socket; must be in a directory that no pod mounts")
	f.BoolVar(&c.Takeover, "takeover", c.Takeover,
		"take over the sockets of a running agent once this agent has caught up")
	f.BoolVar(&c.LiftTaint, "lift-taint", c.LiftTaint,
		"remove the startup taint from this node once the agent is ready; requires RBAC permissions on nodes")
	f.StringVar(&c.HTTPAddress, "http-address", c.HTTPAddress,
		"listen `address` for /live, /ready and /metrics; empty to disable")
	f.StringVar(&c.PeerAddress, "peer-address", c.PeerAddress,
		"listen `address` for other agents; if empty, peering is disabled and this agent discovers all pods itself")
	f.StringVar(&c.PeerCertDir, "peer-cert-dir", c.PeerCertDir,
		"`directory` with tls.crt, tls.key and ca.crt for authenticating other agents (default: "+
			"trust the keys published on agent pods)")
	f.StringVar(&c.ClientAddress, "client-address", c.ClientAddress,
		"listen `address` for xDS over TLS, such as :9643, for pods that cannot mount the ADS socket; "+
			"requires the controller; empty to disable")
	f.StringVar(&c.ControllerAddress, "controller-address", c.ControllerAddress,
		"`address` of the controller (default: the controller's Service)")
	f.StringVar(&c.ControllerDir, "controller-dir", c.ControllerDir,
		"`directory` with the token and ca.crt for authenticating with the controller (default "+protocol.AgentDir+")")
	f.StringVar(&c.StateDir, "state-dir", c.StateDir,
		"`directory` for the checkpoint and other state; empty to disable; disabled by default with a file source")
	f.IntVar(&c.EgressPort, "egress-port", c.EgressPort, "port on 127.0.0.1 where sidecars accept outbound calls")
	f.IntVar(&c.CallSeries, "call-series", c.CallSeries,
		"maximum number of per-method metric series on this node; 0 counts calls by caller only")
	f.IntVar(&c.BudgetFactor, budget.Flag, c.BudgetFactor,
		"multiply each namespace's budgets for routes, policies and gRPC services by `N`; use the same value on all nodes")
	f.BoolVar(&c.BalanceDetectedPorts, "balance-detected-ports", c.BalanceDetectedPorts,
		"with --redirect, load-balance unmarked Service ports for the clients without mTLS that speak HTTP/2 to them")
	f.BoolVar(&c.PreloadAllRoutes, "preload-all-routes", c.PreloadAllRoutes,
		"send every sidecar all Gateway API routes and their backends, even if the cluster has many")
	f.BoolVar(&c.PreloadNoRoutes, "preload-no-routes", c.PreloadNoRoutes, "load even a few routes on demand, for tests")
	f.Lookup("preload-no-routes").Hidden = true
	f.StringVar(&c.SidecarImage, "sidecar-image", c.SidecarImage,
		"`image` of injected sidecars; \"fingerpost proxies\" marks older sidecars as outdated")
	f.BoolVar(&c.SidecarPriority, "sidecar-priority", c.SidecarPriority,
		"raise the CPU weight of injected sidecars inside their pods; requires write access to the pods' cgroups")
	f.StringVar(&c.PodWatch, "pod-watch", c.PodWatch,
		"how to watch pods on other nodes: "+
			"all (from the API server), lean (relayed by a few agents) or auto (lean with 1,000 or more agents)")
	f.StringVar(&c.CollectScope, "collect-scope", c.CollectScope,
		"which pods to discover by reflection: node or cluster (default: node, plus pods on nodes without an agent)")
	f.StringVar(&c.Limits.Collect, "collect-limit", "",
		"run at most `N` concurrent reflection requests (default 16, maximum 64)")
	f.StringVar(&c.Limits.PeerFetch, "peer-fetch-limit", "",
		"run at most `N` concurrent requests to other agents (default 16, maximum 64)")
	f.StringVar(&c.Limits.Transcode, "transcode-limit", "",
		"link at most `N` descriptor sets concurrently for JSON transcoding (default 2, maximum 64)")
	f.StringVar(&c.Limits.Work, "work-limit", "",
		"run at most `N` concurrent background jobs in total; "+
			"if set, also the default of the other three limits (default 32, maximum 64)")
	for _, name := range limitFlags {
		_ = f.SetAnnotation(name, cli.OwnEnvironment, []string{""})
	}
	f.StringVar(&c.Locality, "locality", c.Locality,
		"default locality policy: even, auto, zone or node; see docs/guides/load-balancing-options.md")
	f.StringVar(&c.ClusterDomain, "cluster-domain", c.ClusterDomain,
		"cluster DNS `domain` (default: from the search list in "+agent.ResolvConf+", or cluster.local)")
	f.StringVar(&c.Tracing, "tracing", c.Tracing, "export sidecar spans to otlp:`ADDR`; empty to disable")
	f.StringVar(&c.TracingSampleRate, "tracing-sample-rate", c.TracingSampleRate,
		"`share` of calls without a trace for which sidecars start one, such as 0.01 or 1% (default 100%)")
	f.StringVar(&c.ExportDefault, "export-default", c.ExportDefault,
		"namespaces to which a service without the export annotation is visible: none or all")
	f.StringVar(&c.ExportFrom, "export-from", c.ExportFrom,
		"comma-separated `namespaces` that may export services with "+kube.ExportAnnotation+", or * for all (default: none, or all with --export-default=all)")
	f.BoolVar(&c.RequireIdentity, "require-identity", c.RequireIdentity,
		"reject clients whose pod the kernel cannot authenticate, except root's commands on the node; "+
			"requires CAP_NET_ADMIN (default: true with --redirect or an explicit --identity)")
	f.BoolVar(&identity, "identity", identity,
		"authenticate clients by their sockets if the agent has CAP_NET_ADMIN; if false, trust node.id")
	f.BoolVar(&observe, "observe", observe, "record the outcome of this node's TCP connections if the agent has "+
		"CAP_BPF and CAP_NET_ADMIN")
	f.BoolVar(&c.Redirect, "redirect", c.Redirect,
		"redirect pods' connections to gRPC services to their sidecar; "+
			"requires CAP_BPF, CAP_NET_ADMIN, cgroup v2 and bpffs (see redirect in \"fingerpost status\")")
	f.StringVar(&c.RedirectCgroup, "redirect-cgroup", c.RedirectCgroup,
		"cgroup v2 `directory` whose processes are observed and redirected (default: "+
			"the cgroup that contains the node's pods)")
	f.StringVar(&c.RedirectDir, "redirect-dir", c.RedirectDir,
		"bpffs `directory` for pinned eBPF programs and maps (default "+redirection.PinDir+")")
	f.BoolVar(&reset, "reset", reset, "reset TCP connections to unreachable nodes and connections that bypass "+
		"a sidecar, if the agent has CAP_BPF and CAP_NET_ADMIN")
	f.StringVar(&c.LogFormat, "log-format", c.LogFormat, "log format: text or json")
	f.StringVar(&c.LogLevel, "log-level", c.LogLevel, "log level: debug, info, warn or error")
	cli.Complete(cmd, "source", "kube", "file:")
	cli.Complete(cmd, "pod-watch", "auto", "all", "lean")
	cli.Complete(cmd, "collect-scope", "node", "cluster")
	cli.Complete(cmd, "locality", "even", "auto", "zone", "node")
	cli.Complete(cmd, "export-default", "none", "all")
	cli.Complete(cmd, "log-format", "text", "json")
	cli.Complete(cmd, "log-level", "debug", "info", "warn", "error")
	return cmd
}

// checkAgentConfig returns the error with which an agent would exit because of its flags or its file source.
func checkAgentConfig(ctx context.Context, c *agent.Config) error {
	if _, _, err := schedule.ResolveLimits(c.Limits, os.LookupEnv); err != nil {
		return &agent.UsageError{Err: err}
	}
	path, isFile := strings.CutPrefix(c.Source, "file:")
	if err := c.Check(); err != nil || !isFile {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	cancel() // the source reads the files once, and logs their mistakes
	log := c.Logger()
	return kube.NewFile(path, kube.NewStore(nodecache.New(nodecache.Options{}), log), log).Run(ctx)
}
