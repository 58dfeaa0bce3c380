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
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/wellknown"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Config configures an agent. The zero value of a field is its default only where the
// comment says so.
type Config struct {
	NodeName    string // empty: the host's name, for a file source only
	Source      string // kube or file:PATH
	Kubeconfig  string // empty: in-cluster, then the usual places
	KubeContext string // of the kubeconfig; empty: the current one. If set, the in-cluster configuration is not used
	ADSSocket   string
	AdminSocket string
	Takeover    bool
	LiftTaint   bool   // from this node, once ready; see kube.StartupTaint
	HTTPAddress string // empty: no listener
	PeerAddress string // empty: off
	PeerCertDir string
	// ClientAddress is where clients connect by TLS that cannot mount the sockets; empty: nowhere.
	// The controller, which it needs, is found by its Service unless ControllerAddress is set.
	// ControllerDir has the agent's token for it; empty: protocol.AgentDir.
	ClientAddress, ControllerAddress, ControllerDir string
	StateDir                                        string // empty: off
	EgressPort                                      int

	CallSeries int // outcomes of methods that are counted apart; 0: none

	SidecarImage string // that injection gives to new pods; older sidecars are called outdated

	// NoIdentity, NoObserve and NoReset switch parts off that are on if the node's kernel has
	// what they need.
	NoIdentity, NoObserve, NoReset bool
	// ExpectIdentity makes it a [Failure] if callers cannot be identified. Redirect and RequireIdentity imply it.
	ExpectIdentity bool

	// Redirect sends connections of pods to their sidecar, if the sidecar listens for them.
	Redirect       bool
	RedirectCgroup string // to which programs are attached; empty: that of the node's pods
	RedirectDir    string // of pinned programs and maps; empty: redirect.DefaultDir

	// CollectScope is node or cluster; empty: node, and pods of nodes without an agent.
	CollectScope string

	// PodWatch is all, lean or auto; empty: auto, which is lean from 1,000 agents on.
	PodWatch string

	Limits schedule.Flags // as on the command line

	PodName string // of this agent, in LeaseNamespace; empty: unknown

	// The Lease by which the agent is elected that writes Events.
	LeaseNamespace, LeaseName string

	Locality        string // even, zone or node
	ClusterDomain   string // empty: from ResolvConf, else cluster.local
	Tracing         string // empty or otlp:HOST:PORT
	ExportDefault   string // none or all
	ExportFrom      string // namespaces that may export, with commas between; * is all
	RequireIdentity bool
	LogFormat       string // text or json
	LogLevel        string // debug, info, warn or error

	LogTo   io.Writer // nil: standard error
	Version string    // of this build

	tuneCollect func(*collect.Options) // for tests; nil otherwise
}

// Defaults returns the configuration of an agent without flags.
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
		SidecarImage: wellknown.SidecarImage,

		LeaseNamespace: "fingerpost-system",
		LeaseName:      "fingerpost-reports",

		PodWatch:      "auto",
		Locality:      "even",
		ExportDefault: "none",
		ExportFrom:    "*",
		LogFormat:     "text",
		LogLevel:      "info",
	}
}

// UsageError indicates that a flag or argument is wrong.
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
		return usageError("--source %q: say kube or file:PATH", c.Source)
	} else if ok && path == "" {
		return usageError("--source file: needs a path, as file:pods.yaml")
	}
	if c.Source == "kube" && c.NodeName == "" {
		return usageError("--node-name is needed with --source kube: set NODE_NAME from spec.nodeName")
	}
	if c.RequireIdentity && c.NoIdentity {
		return usageError("--require-identity needs the part identity, which --identity=false switches off")
	}
	if c.ClientAddress != "" && c.Source != "kube" && c.ControllerAddress == "" {
		return usageError("--client-address needs --controller-address with a file source: a file does not say where the controller is")
	}
	if c.LiftTaint && c.Source != "kube" {
		return usageError("--lift-taint needs --source kube: a file has no node to take a taint off")
	}
	if c.PodWatch == "lean" && (c.Source != "kube" || c.PeerAddress == "" || c.PodName == "") {
		return usageError("--pod-watch lean gets pods from other agents, so it needs --source kube, a --peer-address and POD_NAME")
	}
	if err := c.checkSockets(); err != nil {
		return err
	}
	if err := checkSocketPath("--ads-socket", UnknownSocket(c.ADSSocket)); err != nil {
		return err
	}
	if filepath.Base(c.ADSSocket) == bootstrap.UnknownSocket {
		return usageError("--ads-socket %q: the name %s beside it is taken for calls to unknown names", c.ADSSocket, bootstrap.UnknownSocket)
	}
	if filepath.Clean(c.ADSSocket) == filepath.Clean(c.AdminSocket) {
		return usageError("--admin-socket is the same path as --ads-socket")
	}
	if c.EgressPort < 1 || c.EgressPort > 65535 {
		return usageError("--egress-port %d: a port is 1 to 65535", c.EgressPort)
	}
	if c.EgressPort == resources.DefaultRedirectPort {
		return usageError("--egress-port %d: sidecars have that port for their readiness and for redirected connections; choose another", c.EgressPort)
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
			return usageError("%s %q: say HOST:PORT, or nothing to turn it off", a.flag, a.addr)
		}
	}
	for _, w := range []struct {
		flag, value string
		allowed     []string
	}{
		{"--collect-scope", cmp.Or(c.CollectScope, "node"), []string{"node", "cluster"}},
		{"--pod-watch", cmp.Or(c.PodWatch, "auto"), []string{"auto", "all", "lean"}},
		{"--locality", c.Locality, []string{"even", "zone", "node"}},
		{"--export-default", c.ExportDefault, []string{"none", "all"}},
		{"--log-format", c.LogFormat, []string{"text", "json"}},
		{"--log-level", c.LogLevel, []string{"debug", "info", "warn", "error"}},
	} {
		if !slices.Contains(w.allowed, w.value) {
			return usageError("%s %q: say %s", w.flag, w.value, strings.Join(w.allowed, " or "))
		}
	}
	if _, _, err := c.exportingNamespaces(); err != nil {
		return err
	}
	if c.CallSeries < 0 || c.CallSeries > calls.MaxSeries {
		return usageError("--call-series %d: say 0 to %d", c.CallSeries, calls.MaxSeries)
	}
	if c.ClusterDomain != "" && len(validation.IsDNS1123Subdomain(c.ClusterDomain)) > 0 {
		return usageError("--cluster-domain %q: say a DNS name in lower case, as cluster.local", c.ClusterDomain)
	}
	if c.Tracing != "" {
		addr, ok := strings.CutPrefix(c.Tracing, "otlp:")
		host, text, err := net.SplitHostPort(addr)
		if port, perr := strconv.ParseUint(text, 10, 16); !ok || err != nil || host == "" || perr != nil || port == 0 {
			return usageError("--tracing %q: say otlp:HOST:PORT", c.Tracing)
		}
	}
	return nil
}

func (c *Config) checkSockets() error {
	return cmp.Or(checkSocketPath("--ads-socket", c.ADSSocket), checkSocketPath("--admin-socket", c.AdminSocket))
}

func checkSocketPath(flag, path string) error {
	switch {
	case path == "":
		return usageError("%s is empty: it needs a path", flag)
	case len(path) > socket.MaxPath:
		return usageError("%s %q is %d bytes long: a unix socket's path has at most %d", flag, path, len(path), socket.MaxPath)
	}
	return nil
}

// filePath returns the path of a file source, and false for another source.
func (c *Config) filePath() (string, bool) { return strings.CutPrefix(c.Source, "file:") }

// nodeName returns NodeName, or the host's name.
func (c *Config) nodeName() string {
	host, _ := os.Hostname() // an empty name matches no pod's node, which is harmless
	return cmp.Or(c.NodeName, host)
}

// Logger returns the logger that the configuration asks for.
func (c *Config) Logger() *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(c.LogLevel)) // Check has checked it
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

// clusterDomain returns ClusterDomain, else the domain in the agent's own search list.
func (c *Config) clusterDomain() string {
	if c.ClusterDomain != "" {
		return c.ClusterDomain
	}
	text, _ := os.ReadFile(ResolvConf) // without the file the default is the most likely
	return parseClusterDomain(string(text))
}

// parseClusterDomain returns the domain in the search list that a kubelet writes for a pod:
// NAMESPACE.svc.DOMAIN svc.DOMAIN DOMAIN. Of several lists the last counts (resolv.conf(5)).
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

// exportingNamespaces returns the namespaces of ExportFrom, and whether all are meant.
func (c *Config) exportingNamespaces() (namespaces []string, all bool, err error) {
	for ns := range strings.SplitSeq(c.ExportFrom, ",") {
		switch ns = strings.TrimSpace(ns); {
		case ns == nodecache.ExportAll:
			all = true
		case ns == "":
		case len(validation.IsDNS1123Label(ns)) > 0:
			return nil, false, usageError("--export-from: %q is not a namespace; say names with commas between, or * for all", ns)
		default:
			namespaces = append(namespaces, ns)
		}
	}
	return namespaces, all, nil
}

// exportIsIgnored reports whether the owner would export its services to a namespace, or
// with an empty one to any, if --export-from listed the owner's namespace.
func (a *Agent) exportIsIgnored(o *nodecache.Owner, to string) bool {
	if namespaces, all, _ := a.config.exportingNamespaces(); all || slices.Contains(namespaces, o.Workload.Namespace) {
		return false
	}
	if o.Export == nil {
		return a.config.ExportDefault == "all"
	}
	return slices.ContainsFunc(o.Export, func(ns string) bool {
		return ns == nodecache.ExportAll || ns == to || to == "" && ns != nodecache.ExportNone
	})
}

// restConfig loads the configuration of the API server.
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
