package refdocs

// key documents a name with the prefix "fingerpost.dev/".
type key struct {
	Name        string // without the prefix
	On          string // the objects that can have it
	Values      string
	Default     string
	Description string
	Guide       string // a path below docs
}

const (
	onPod          = "Pod"
	onPodOrService = "Pod, [Service](#annotations-on-services)"
	onAnyLevel     = "Pod, workload, Namespace"

	injectionGuide = "guides/sidecar-injection.md"
	discoveryGuide = "concepts/service-discovery.md"
	balancingGuide = "guides/load-balancing-options.md"
	retriesGuide   = "guides/retries-and-timeouts.md"
	hedgingGuide   = "guides/retries-and-timeouts.md#hedging"
	mtlsGuide      = "guides/mtls.md"
)

// keys lists every fingerpost.dev/ name, by its section of the page. TestEveryKeyIsDocumented compares it with the
// source code.
var keys = map[string][]key{
	"Labels": {{
		Name: "inject", On: onAnyLevel, Guide: injectionGuide,
		Values: "`envoy`, `grpc`, `\"false\"`", Default: "no injection",
		Description: "Injects an Envoy sidecar (`envoy`) or the xDS bootstrap for proxyless gRPC clients (`grpc`). " +
			"`\"false\"` opts out.",
	}, {
		Name: "tls", On: onAnyLevel, Guide: mtlsGuide,
		Values: "`permissive`, `strict`, `disabled`", Default: "`disabled`",
		Description: "Enables mTLS. `permissive` uses mTLS if both pods support it, and plaintext otherwise. " +
			"`strict` requires mTLS for inbound connections and for outbound calls to gRPC ports. " +
			"Requires a sidecar and the controller.",
	}},

	"Discovery": {{
		Name: "exclude-ports", On: onPod, Guide: discoveryGuide,
		Values: "Comma-separated ports, such as `\"26257\"`", Default: "none",
		Description: "Ports of the pod to which connections are never redirected, also through a Service. " +
			"They get no load balancing and no mTLS, so a strict pod must also list them in `plaintext-ports`.",
	}, {
		Name: "grpc-port", On: onPod, Guide: discoveryGuide,
		Values: "Comma-separated ports, such as `\"9090\"`", Default: "[other markers](#marked-ports)",
		Description: "Marks ports as gRPC. If several ports serve the same gRPC service, calls go to this port.",
	}, {
		Name: "services", On: onPodOrService, Guide: discoveryGuide,
		Values: "`PORT=SERVICE,SERVICE;PORT=SERVICE`, such as `\"50051=pkg.A,pkg.B\"`", Default: "discovered",
		Description: "Declares the gRPC services on a port, instead of discovering them by reflection. " +
			"The port is optional if there is only one. Any error invalidates the whole value.",
	}, {
		Name: "collect", On: "Pod, Namespace", Guide: discoveryGuide,
		Values: "`\"true\"`, `\"false\"`", Default: "`\"true\"`, except for hostNetwork pods",
		Description: "`\"false\"` disables discovery by reflection. `\"true\"` enables it for a hostNetwork pod.",
	}, {
		Name: "export-to", On: onPodOrService, Guide: discoveryGuide,
		Values: "Comma-separated namespaces, `\"*\"` or `\"\"`", Default: "the agent's `--export-default`",
		Description: "Lets clients in these namespaces call the gRPC services by name, without a Kubernetes Service. " +
			"`\"*\"` means all namespaces. `\"\"` means none, even with `--export-default all`.",
	}, {
		Name: "upstreams", On: onPod, Guide: discoveryGuide,
		Values: "Up to 64 comma-separated targets, such as `\"pkg.A, users.shop:50051\"`", Default: "none",
		Description: "Declares what the pod calls, so that its sidecar loads the configuration before the first call. " +
			"A target is `pkg.Service`, `HOST:PORT` or `HOST:PORT/pkg.Service`.",
	}},

	"Traffic": {{
		Name: "load-balancer", On: onPodOrService, Guide: balancingGuide,
		Values: "`adaptive`, `round-robin`, `hash:METADATA-KEY`", Default: "`adaptive`",
		Description: "Load balancing algorithm. `adaptive` is least request, weighted by each pod's latency and errors. " +
			"`hash` sends calls with the same value of the metadata key to the same pod.",
	}, {
		Name: "slow-start", On: onPodOrService, Guide: balancingGuide,
		Values: "`1s` to `1h`", Default: "no slow start",
		Description: "Period over which a new pod's share of calls grows to its full size. Has no effect with hashing.",
	}, {
		Name: "locality", On: onPodOrService, Guide: "guides/load-balancing-options.md#topology-aware-routing",
		Values: "`even`, `cluster`, `auto`, `zone`, `node`", Default: "the agent's `--locality`, which defaults to `even`",
		Description: "Enables topology-aware routing: clients prefer endpoints in their own cluster or zone, or on their own node. " +
			"`auto` prefers the zone, and spills over when its pods respond more slowly.",
	}, {
		Name: "retry-on", On: onPodOrService, Guide: retriesGuide,
		Values: "Comma-separated list of `connect-failure`, `refused-stream`, `reset-before-request`, `reset`, " +
			"`cancelled`, `deadline-exceeded`, `internal`, `resource-exhausted`, `unavailable`",
		Default: "the first three",
		Description: "Conditions that trigger a retry, in addition to the first three. " +
			"The last six retry calls that a server may have processed, so use them only for idempotent methods.",
	}, {
		Name: "num-retries", On: onPodOrService, Guide: retriesGuide,
		Values: "0 to 10", Default: "7, or 2 if `retry-on` is set",
		Description: "Maximum number of retries per call. 0 disables retries.",
	}, {
		Name: "retry-budget", On: onPodOrService, Guide: retriesGuide,
		Values: "`1%` to `100%`", Default: "none; `20%` with `retry-on`, hedging or route retries",
		Description: "Maximum share of in-flight calls that can be retries.",
	}, {
		Name: "hedge-delay", On: onPodOrService, Guide: hedgingGuide,
		Values: "`1ms` to `1m`", Default: "no hedging",
		Description: "How long a call to an idempotent method waits for a response before a second attempt starts.",
	}, {
		Name: "idempotent-methods", On: onPodOrService, Guide: hedgingGuide,
		Values: "Up to 64 comma-separated methods, such as `\"pkg.A/Get, pkg.B/*\"`", Default: "none",
		Description: "Methods that are safe to call twice, in addition to methods that declare an `idempotency_level`. " +
			"Any error invalidates the whole value.",
	}, {
		Name: "max-requests", On: onPodOrService, Guide: retriesGuide,
		Values: "1 or more", Default: "no limit",
		Description: "Maximum concurrent calls and streams from each client. Further calls fail with `UNAVAILABLE`.",
	}, {
		Name: "load-shedding", On: onPodOrService, Guide: "guides/overload.md",
		Values: "`\"true\"`, `\"false\"`", Default: "`\"false\"`",
		Description: "While the pods are overloaded and calls miss their deadlines, the callers' sidecars fail excess " +
			"calls with `UNAVAILABLE`. Proxyless clients do not shed calls.",
	}, {
		Name: "rate-limits", On: onPod, Guide: "guides/overload.md",
		Values: "[Entries](#rate-limits) such as `\"100/s, batch 10/s\"`", Default: "no limit",
		Description: "Maximum rate of calls that each pod accepts from each service account. Requires mTLS.",
	}, {
		Name: "connect-timeout", On: onPodOrService, Guide: retriesGuide,
		Values: "`1ms` to `1m`", Default: "`1s`",
		Description: "Timeout for connecting to an endpoint.",
	}, {
		Name: "http-idle-timeout", On: onPodOrService, Guide: retriesGuide,
		Values: "`1.5s` to `5m`", Default: "`1.5s`",
		Description: "Time for which callers without mTLS keep an idle HTTP/1.1 connection. It must be shorter than the server's own timeout.",
	}, {
		Name: "streams-per-connection", On: onPodOrService, Guide: "guides/load-balancing-options.md",
		Values: "1 to 100", Default: "100",
		Description: "Number of calls in flight at which a sidecar opens another connection to the pod. " +
			"Lower it for a server with several processes on one port.",
	}, {
		Name: "keepalive-interval", On: onPodOrService, Guide: retriesGuide,
		Values: "`1s` to `1h`", Default: "`6m`",
		Description: "Interval between HTTP/2 keepalive pings. The server must allow pings at this rate.",
	}, {
		Name: "outlier-detection", On: onPodOrService, Guide: retriesGuide,
		Values: "`off`, or 1 to 1000", Default: "5",
		Description: "Number of consecutive connection failures after which an endpoint is ejected. " +
			"`off` also disables adaptive weights and locality `auto`.",
	}, {
		Name: "wait-for-ready", On: "Pod, any Service", Guide: retriesGuide,
		Values: "`100ms` to `5m`", Default: "calls fail immediately",
		Description: "How long a call waits for the first ready pod. The Service's value overrides the pod's.",
	}, {
		Name: "balance-headless", On: "Headless Service", Guide: "guides/headless-services.md",
		Values: "`\"true\"` or `\"false\"`", Default: "`\"false\"`",
		Description: "Load-balances the calls that name the Service, and measures the other calls to its pods. " +
			"It applies to the ports that the Service marks as gRPC.",
	}, {
		Name: "plaintext-ports", On: onPod, Guide: mtlsGuide,
		Values: "Comma-separated ports, such as `\"9090,8081\"`", Default: "none",
		Description: "Ports that accept plaintext in strict mode, and are never tunneled. Only the lowest 100 ports are used.",
	}, {
		Name: "identity-ports", On: onPod, Guide: mtlsGuide,
		Values: "Comma-separated ports, such as `\"50051,8080\"`", Default: "none",
		Description: "Plaintext gRPC or HTTP ports on which a strict pod can trust `x-forwarded-client-cert`. " +
			"They accept no tunnels, and open tunnels are reset. `tls status` shows whether the guarantee holds. " +
			"With an invalid value, no port of the pod accepts tunnels.",
	}},

	"Sidecar": {{
		Name: "agent-connection", On: "Pod, Namespace", Guide: injectionGuide,
		Values: "`socket`, `tls`", Default: "`tls` if Pod Security enforces `baseline` or `restricted`, otherwise `socket`",
		Description: "How the pod connects to its agent: through a hostPath socket, or with xDS over TLS, " +
			"which requires the controller. The pod's value overrides the namespace's.",
	}, {
		Name: "sidecar-image", On: onPod, Guide: injectionGuide,
		Values: "Image reference", Default: "Helm value `injection.image`, or `inject --envoy-image`",
		Description: "Sidecar image.",
	}, {
		Name: "sidecar-concurrency", On: "Pod, Namespace", Guide: injectionGuide,
		Values: "1 to 64", Default: "`2`",
		Description: "Number of the sidecar's worker threads.",
	}, {
		Name: "sidecar-cpu-request", On: "Pod, Namespace", Guide: injectionGuide,
		Values: "Quantity", Default: "Helm value `injection.resources`, or `100m`",
		Description: "Sidecar CPU request.",
	}, {
		Name: "sidecar-memory-request", On: "Pod, Namespace", Guide: injectionGuide,
		Values: "Quantity", Default: "Helm value `injection.resources`, or `64Mi`",
		Description: "Sidecar memory request.",
	}, {
		Name: "sidecar-cpu-limit", On: "Pod, Namespace", Guide: injectionGuide,
		Values: "Quantity", Default: "Helm value `injection.resources`, or no limit",
		Description: "Sidecar CPU limit.",
	}, {
		Name: "sidecar-memory-limit", On: "Pod, Namespace", Guide: injectionGuide,
		Values: "Quantity", Default: "Helm value `injection.resources`, or no limit",
		Description: "Sidecar memory limit.",
	}},

	"Taints": {{
		Name: "agent-not-ready", On: "Node", Guide: "operations/install.md",
		Values: "Effect `NoSchedule`", Default: "not set",
		Description: "Keeps pods off a new node until its agent is ready. The agent removes the taint if " +
			"`startupTaint.enabled` is set. With an autoscaler, use the key " +
			"`startup-taint.cluster-autoscaler.kubernetes.io/fingerpost-agent-not-ready` instead.",
	}},

	"Managed": {{
		Name: "inject-template", On: "Workload",
		Description: "The `fingerpost.dev/inject` value that was copied to the pod template.",
	}, {
		Name: "tls-template", On: "Workload",
		Description: "The `fingerpost.dev/tls` value that was copied to the pod template.",
	}, {
		Name: "inject-rollback", On: "Workload",
		Description: "Triggers the warning that a rollback kept the `fingerpost.dev/inject` label. The next update removes it.",
	}, {
		Name: "tls-rollback", On: "Workload",
		Description: "Triggers the warning that a rollback kept the `fingerpost.dev/tls` label. The next update removes it.",
	}, {
		Name: "peer", On: "Agent pod",
		Description: "The agent's peer port and the SHA-256 fingerprint of its key.",
	}, {
		Name: "bootstrap-version", On: "Agent pod",
		Description: "The latest bootstrap version that the agent serves. " +
			"Agents of v0.7.0 open no tunnels to a node whose agent lacks it.",
	}, {
		Name: "dependents", On: "Lease `fingerpost-uninstall-check`",
		Description: "Some workloads that depend on the agents, for the [uninstall check](../operations/uninstall.md#uninstall-check).",
	}, {
		Name: "bpf", On: "Agent DaemonSet",
		Description: "`observe` or `redirect`. Keeps kustomize components from patching the DaemonSet twice.",
	}, {
		Name: "made-ca", On: "Secret `fingerpost-ca`",
		Description: "The fingerprint of a CA that the controller generated. The controller renews no other CA.",
	}, {
		Name: "ca-times", On: "ConfigMap `fingerpost-ca`",
		Description: "The fingerprints and timestamps of the CAs in the trust bundle.",
	}, {
		Name: "ca-progress", On: "ConfigMap `fingerpost-ca`",
		Description: "The progress of a CA rotation.",
	}},

	"Other": {{
		Name: "agent", On: "Events, route status",
		Description: "The `reportingController` of Events, and the `controllerName` in Gateway API route status.",
	}, {
		Name: "shape", On: "xDS node metadata",
		Description: "The bootstrap version.",
	}, {
		Name: "clusters", On: "xDS node metadata",
		Description: "Whether the client receives `all` clusters or loads them `on-demand`.",
	}, {
		Name: "unknown", On: "xDS node metadata",
		Description: "Where the sidecar sends calls to unknown services: `unknown.sock` or the agent's TLS address.",
	}, {
		Name: "ipv6", On: "xDS node metadata",
		Description: "Whether the sidecar also listens on `::1`.",
	}, {
		Name: "redirect", On: "xDS node and listener metadata",
		Description: "Whether the sidecar accepts redirected connections.",
	}, {
		Name: "tls", On: "xDS node metadata",
		Description: "The pod's UID, if the sidecar uses mTLS.",
	}, {
		Name: "calls", On: "xDS node metadata",
		Description: "The Envoy versions that count calls in the sidecar, instead of logging each call to the agent.",
	}, {
		Name: "stats", On: "xDS node metadata",
		Description: "`calls` if the bootstrap keeps only call and error statistics.",
	}},
}
