package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Config configures an agent. Start from [Defaults]: a zero value selects the default only where noted.
type Config struct {
	NodeName    string // with a file source, defaults to the host name
	Source      string // kube or file:PATH
	Kubeconfig  string // empty: in-cluster configuration, then the standard kubeconfig locations
	KubeContext string // empty: the current context; if set, the in-cluster configuration is not used
	ADSSocket   string
	AdminSocket string
	Takeover    bool
	LiftTaint   bool   // remove the startup taint from this node once ready
	HTTPAddress string // empty: no listener
	PeerAddress string // empty: no peering
	PeerCertDir string
	// ClientAddress is the listen address for xDS over TLS, for clients that cannot mount the sockets; empty disables
	// it. It requires the controller, which is found through its Service unless ControllerAddress is set. ControllerDir
	// holds the agent's token for the controller, and defaults to protocol.AgentDir.
	ClientAddress, ControllerAddress, ControllerDir string
	StateDir                                        string // empty: no state is saved
	EgressPort                                      int

	CallSeries int // maximum number of per-method metric series; 0 disables them

	// BudgetFactor multiplies the budgets of each namespace. Zero means 1.
	BudgetFactor int

	// PreloadAllRoutes makes every sidecar preload all routes and their backends, however many there are.
	PreloadAllRoutes bool
	// PreloadNoRoutes makes sidecars load even a few routes on demand. It is for tests.
	PreloadNoRoutes bool
	// BalanceDetectedPorts load-balances the unmarked Service ports on which HTTP/2 is detected. It requires Redirect.
	BalanceDetectedPorts bool

	SidecarImage string // the image that injection adds to new pods; older sidecars are reported as outdated
	// SidecarPriority raises the CPU weight of injected sidecars inside their pods. It requires an API server, caller
	// identity and write access to the pods' cgroups.
	SidecarPriority bool

	// NoIdentity, NoObserve and NoReset disable components that are otherwise enabled whenever the kernel supports
	// them.
	NoIdentity, NoObserve, NoReset bool
	// ExpectIdentity reports a [Failure] if callers cannot be identified. Redirect and RequireIdentity imply it.
	ExpectIdentity bool

	// Redirect enables redirection of pods' connections to their sidecars, for sidecars that listen for them.
	Redirect       bool
	RedirectCgroup string // cgroup to attach eBPF programs to; empty: the cgroup of the node's pods
	RedirectDir    string // directory for pinned programs and maps; empty: redirect.DefaultDir

	// CollectScope is node or cluster. If it is empty, discovery covers this node and nodes without an agent.
	CollectScope string

	// PodWatch is all, lean (the relayed pod watch) or auto. The default, auto, selects lean at 1,000 agents or more.
	PodWatch string

	Limits schedule.Flags // as on the command line

	PodName string // this agent's pod, in LeaseNamespace; empty if unknown

	// LeaseNamespace and LeaseName identify the Kubernetes Lease that elects the agent that writes Events.
	// LeaseNamespace is also the namespace of the agents and the controller.
	LeaseNamespace, LeaseName string

	Locality        string // even, auto, zone or node
	ClusterDomain   string // empty: from ResolvConf, else cluster.local
	Tracing         string // empty or otlp:HOST:PORT
	ExportDefault   string // none or all
	ExportFrom      string // comma-separated namespaces that may export services; * allows all, and "" none
	RequireIdentity bool
	LogFormat       string // text or json
	LogLevel        string // debug, info, warn or error

	// TracingSampleRate is a fraction or percentage of the calls without a trace; empty: all.
	TracingSampleRate string

	LogTo   io.Writer // nil: standard error
	Version string    // the build version

	tuneCollect func(*collect.Options) // for tests; nil otherwise
}

// Defaults returns the default configuration.
func Defaults() Config {
	return Config{
		Source:      "kube",
		ADSSocket:   bootstrap.DefaultADSSocket,
		AdminSocket: "/run/fingerpost-admin/admin.sock",
		HTTPAddress: "127.0.0.1:9641",
		PeerAddress: ":9642",
		StateDir:    "/var/lib/fingerpost",
		EgressPort:  resources.DefaultEgressPort,

		CallSeries:   calls.DefaultSeries,
		BudgetFactor: 1,
		SidecarImage: wellknown.SidecarImage,

		LeaseNamespace: "fingerpost-system",
		LeaseName:      "fingerpost-reports",

		PodWatch:      "auto",
		Locality:      "even",
		ExportDefault: "none",
		LogFormat:     "text",
		LogLevel:      "info",
	}
}

// UsageError reports an invalid flag or argument.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *UsageError) Unwrap() error { return e.Err }

func usageError(format string, args ...any) error {
	return &UsageError{Err: fmt.Errorf(format, args...)}
}

// Check returns a [*UsageError] for the first invalid value.
func (c *Config) Check() error {
	if path, ok := c.filePath(); c.Source != "kube" && !ok {
		return usageError("invalid --source %q: must be kube or file:PATH", c.Source)
	} else if ok && path == "" {
		return usageError("invalid --source: file: requires a path, such as file:pods.yaml")
	}
	if c.Source == "kube" && c.NodeName == "" {
		return usageError("--node-name is required with --source kube; set NODE_NAME from spec.nodeName")
	}
	if c.RequireIdentity && c.NoIdentity {
		return usageError("--require-identity cannot be used with --identity=false")
	}
	if c.ClientAddress != "" && c.Source != "kube" && c.ControllerAddress == "" {
		return usageError("--client-address requires --controller-address with a file source")
	}
	if c.LiftTaint && c.Source != "kube" {
		return usageError("--lift-taint requires --source kube")
	}
	if c.PodWatch == "lean" && (c.Source != "kube" || c.PeerAddress == "" || c.PodName == "") {
		return usageError("--pod-watch lean receives pods from peers, so it requires --source kube, --peer-address and POD_NAME")
	}
	if err := c.checkSockets(); err != nil {
		return err
	}
	if err := checkSocketPath("--ads-socket", UnknownSocket(c.ADSSocket)); err != nil {
		return err
	}
	if filepath.Base(c.ADSSocket) == bootstrap.UnknownSocket {
		return usageError("invalid --ads-socket %q: the name %s is reserved for the socket that handles calls to unknown names", c.ADSSocket, bootstrap.UnknownSocket)
	}
	if filepath.Clean(c.ADSSocket) == filepath.Clean(c.AdminSocket) {
		return usageError("--admin-socket and --ads-socket must be different paths")
	}
	if c.EgressPort < 1 || c.EgressPort > 65535 {
		return usageError("invalid --egress-port %d: must be between 1 and 65535", c.EgressPort)
	}
	if c.EgressPort == resources.DefaultRedirectPort {
		return usageError("invalid --egress-port %d: reserved for sidecar readiness probes and redirected connections", c.EgressPort)
	}
	for _, a := range []struct{ flag, addr string }{{"--http-address", c.HTTPAddress}, {"--peer-address", c.PeerAddress}, {"--client-address", c.ClientAddress}, {"--controller-address", c.ControllerAddress}} {
		if a.addr == "" {
			continue
		}
		_, port, err := net.SplitHostPort(a.addr)
		if err == nil {
			_, err = strconv.ParseUint(port, 10, 16)
		}
		if err != nil {
			return usageError("invalid %s %q: must be HOST:PORT, or empty to disable it", a.flag, a.addr)
		}
	}
	for _, w := range []struct {
		flag, value string
		allowed     []string
	}{
		{"--collect-scope", cmp.Or(c.CollectScope, "node"), []string{"node", "cluster"}},
		{"--pod-watch", cmp.Or(c.PodWatch, "auto"), []string{"auto", "all", "lean"}},
		{"--locality", c.Locality, []string{"even", "auto", "zone", "node"}},
		{"--export-default", c.ExportDefault, []string{"none", "all"}},
		{"--log-format", c.LogFormat, []string{"text", "json"}},
		{"--log-level", c.LogLevel, []string{"debug", "info", "warn", "error"}},
	} {
		if !slices.Contains(w.allowed, w.value) {
			return usageError("invalid %s %q: must be %s", w.flag, w.value, strings.Join(w.allowed, " or "))
		}
	}
	if _, _, err := c.exportingNamespaces(); err != nil {
		return err
	}
	if c.BudgetFactor < 0 || c.BudgetFactor > budget.MaxFactor {
		return usageError("invalid --%s %d: must be between 1 and %d", budget.Flag, c.BudgetFactor, budget.MaxFactor)
	}
	if c.CallSeries < 0 || c.CallSeries > calls.MaxSeries {
		return usageError("invalid --call-series %d: must be between 0 and %d", c.CallSeries, calls.MaxSeries)
	}
	if c.ClusterDomain != "" && len(validation.IsDNS1123Subdomain(c.ClusterDomain)) > 0 {
		return usageError("invalid --cluster-domain %q: must be a lowercase DNS name, such as cluster.local", c.ClusterDomain)
	}
	if c.Tracing != "" {
		addr, ok := strings.CutPrefix(c.Tracing, "otlp:")
		host, text, err := net.SplitHostPort(addr)
		if port, perr := strconv.ParseUint(text, 10, 16); !ok || err != nil || host == "" || perr != nil || port == 0 {
			return usageError("invalid --tracing %q: must be otlp:HOST:PORT", c.Tracing)
		}
	} else if c.TracingSampleRate != "" {
		return usageError("--tracing-sample-rate requires --tracing")
	}
	if err := resources.CheckSampleRate(c.TracingSampleRate); err != nil {
		return usageError("invalid --tracing-sample-rate %q: %w", c.TracingSampleRate, err)
	}
	return nil
}

func (c *Config) checkSockets() error {
	return cmp.Or(checkSocketPath("--ads-socket", c.ADSSocket), checkSocketPath("--admin-socket", c.AdminSocket))
}

func checkSocketPath(flag, path string) error {
	switch {
	case path == "":
		return usageError("%s must not be empty", flag)
	case len(path) > socket.MaxPath:
		return usageError("invalid %s %q: path is %d bytes long, but the maximum for a Unix socket is %d", flag, path, len(path), socket.MaxPath)
	}
	return nil
}

// filePath returns the path of a file source, or false for other sources.
func (c *Config) filePath() (string, bool) { return strings.CutPrefix(c.Source, "file:") }

// nodeName returns NodeName, or else the host name.
func (c *Config) nodeName() string {
	host, _ := os.Hostname() // an empty name matches no pod's node, which is harmless
	return cmp.Or(c.NodeName, host)
}

// Logger returns a logger with the configured level, format and output.
func (c *Config) Logger() *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(c.LogLevel)) // validated by Check
	o := &slog.HandlerOptions{Level: level}
	if c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(c.logOutput(), o))
	}
	return slog.New(slog.NewTextHandler(c.logOutput(), o))
}

func (c *Config) logOutput() io.Writer {
	if c.LogTo == nil {
		return os.Stderr
	}
	return c.LogTo
}

// ResolvConf is the file from which the cluster's DNS domain is read.
const ResolvConf = "/etc/resolv.conf"

// clusterDomain returns ClusterDomain, or else the domain from the agent's DNS search list.
func (c *Config) clusterDomain() string {
	if c.ClusterDomain != "" {
		return c.ClusterDomain
	}
	text, _ := os.ReadFile(ResolvConf) // without the file, use the default domain
	return parseClusterDomain(string(text))
}

// parseClusterDomain extracts the domain from the search list that the kubelet writes for a pod: NAMESPACE.svc.DOMAIN
// svc.DOMAIN DOMAIN. The last search line wins; see resolv.conf(5).
func parseClusterDomain(resolvConf string) string {
	domain := resources.DefaultClusterDomain
	for line := range strings.Lines(resolvConf) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] != "search" {
			continue
		}
		domain = resources.DefaultClusterDomain
		for _, name := range fields[1:] {
			name = strings.ToLower(strings.TrimSuffix(name, "."))
			if rest, ok := strings.CutPrefix(name, "svc."); ok && len(validation.IsDNS1123Subdomain(rest)) == 0 {
				domain = rest
				break
			}
		}
	}
	return domain
}

// exportingNamespaces parses ExportFrom. all is true if it contains the wildcard.
func (c *Config) exportingNamespaces() (namespaces []string, all bool, err error) {
	for ns := range strings.SplitSeq(c.ExportFrom, ",") {
		switch ns = strings.TrimSpace(ns); {
		case ns == nodecache.ExportAll:
			all = true
		case ns == "":
		case len(validation.IsDNS1123Label(ns)) > 0:
			return nil, false, usageError("invalid namespace %q in --export-from: must be a comma-separated list of namespaces, or * for all", ns)
		default:
			namespaces = append(namespaces, ns)
		}
	}
	return namespaces, all, nil
}

// restConfig loads the client configuration for the API server.
func (c *Config) restConfig() (*rest.Config, error) {
	config, err := (&kubeclient.Kubeconfig{Path: c.Kubeconfig, Context: c.KubeContext}).LoadInClusterFirst()
	if errors.Is(err, kubeclient.ErrUnknownContext) {
		return nil, &UsageError{Err: err}
	}
	if err != nil {
		return nil, err
	}
	config.UserAgent = "fingerpost/" + c.Version
	return config, nil
}

// UnknownSocket returns the path of the socket that handles calls to unknown names. It is next to the ADS socket.
func UnknownSocket(adsSocket string) string {
	return filepath.Join(filepath.Dir(adsSocket), bootstrap.UnknownSocket)
}

// OwnAdminSocket returns the socket that a command should use for the admin socket at path. In a container whose PID 1
// is an agent, this is that agent's private socket, so two containers that share the directory each reach their own
// agent. Elsewhere, or if path is already a private socket, it returns path.
func OwnAdminSocket(path string) string { return admin.ResolveSocket(path) }
