package kubeclient

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

var (
	// ErrUnknownContext is wrapped by the error for a context that the kubeconfig does not define.
	ErrUnknownContext = errors.New("--context: the kubeconfig has no context")
	// ErrNoCluster is wrapped by the error if no kubeconfig names a cluster, and there is no in-cluster configuration.
	ErrNoCluster = errors.New("no cluster is configured")
	// ErrInvalidKubeconfig is wrapped by the error for a default kubeconfig that exists, but cannot be used.
	ErrInvalidKubeconfig = errors.New("invalid kubeconfig")
)

// Kubeconfig selects a cluster and a user, like the kubectl flags of the same names.
type Kubeconfig struct {
	Path     string // empty: KUBECONFIG, then ~/.kube/config
	Context  string // empty: the current context
	As       string // user to impersonate
	AsGroups []string
}

// IsExplicit reports whether a file or a context is specified.
func (k *Kubeconfig) IsExplicit() bool { return k.Path != "" || k.Context != "" }

// Exists reports whether any kubeconfig file exists.
func (k *Kubeconfig) Exists() bool {
	return slices.ContainsFunc(k.rules().GetLoadingPrecedence(), func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

// Contexts returns the sorted names of all contexts, or nil if the kubeconfig is unreadable.
func (k *Kubeconfig) Contexts() []string {
	raw, err := k.rules().Load()
	if err != nil {
		return nil
	}
	return slices.Sorted(maps.Keys(raw.Contexts))
}

// Load returns the configuration and the default namespace. Like kubectl, it uses the in-cluster configuration only
// if there is no kubeconfig.
func (k *Kubeconfig) Load() (*rest.Config, string, error) {
	config, namespace, err := k.load()
	switch {
	case clientcmd.IsEmptyConfig(err):
		err = k.noCluster()
	case err != nil && !errors.Is(err, ErrUnknownContext):
		err = fmt.Errorf("kubeconfig: %w", err)
	}
	return config, namespace, err
}

// LoadInClusterFirst prefers the in-cluster configuration, unless a file or a context is specified. Errors have one
// line.
func (k *Kubeconfig) LoadInClusterFirst() (*rest.Config, error) {
	if !k.IsExplicit() {
		config, err := rest.InClusterConfig()
		if err == nil {
			return config, nil
		}
		if !errors.Is(err, rest.ErrNotInCluster) {
			return nil, fmt.Errorf("invalid in-cluster configuration: %s", manifest.OneLine(err))
		}
	}
	config, _, err := k.load()
	switch {
	case err == nil || errors.Is(err, ErrUnknownContext):
		return config, err
	case k.Path != "":
		return nil, fmt.Errorf("kubeconfig %q: %s", k.Path, manifest.OneLine(err))
	case k.Context != "":
		return nil, fmt.Errorf("context %q: %s", k.Context, manifest.OneLine(err))
	case clientcmd.IsEmptyConfig(err):
		return nil, fmt.Errorf("%w: run in a pod, or set --kubeconfig or KUBECONFIG", k.noCluster())
	}
	return nil, fmt.Errorf("%w: %s", ErrInvalidKubeconfig, manifest.OneLine(err))
}

// noCluster returns [ErrNoCluster], with the file that the user has specified, if any.
func (k *Kubeconfig) noCluster() error {
	variable := os.Getenv(clientcmd.RecommendedConfigPathEnvVar)
	switch {
	case k.Path != "":
		return fmt.Errorf("%w in %q", ErrNoCluster, k.Path)
	case variable != "":
		return fmt.Errorf("%w (KUBECONFIG %q does not exist or names no cluster)", ErrNoCluster, variable)
	}
	return ErrNoCluster
}

func (k *Kubeconfig) rules() *clientcmd.ClientConfigLoadingRules {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = k.Path
	return rules
}

func (k *Kubeconfig) load() (*rest.Config, string, error) {
	overrides := &clientcmd.ConfigOverrides{
		CurrentContext: k.Context,
		AuthInfo:       clientcmdapi.AuthInfo{Impersonate: k.As, ImpersonateGroups: k.AsGroups},
	}
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(k.rules(), overrides)
	raw, err := loader.RawConfig()
	if err != nil {
		return nil, "", err
	}
	if k.Context != "" {
		if raw.Contexts[k.Context] == nil {
			return nil, "", fmt.Errorf("%w %q%s", ErrUnknownContext, k.Context, suggest.DidYouMean(k.Context, k.Contexts()))
		}
		// The deferred loader would fall back to the in-cluster configuration if the context has no server.
		loader = clientcmd.NewNonInteractiveClientConfig(raw, k.Context, overrides, k.rules())
	}
	config, err := loader.ClientConfig()
	if err != nil {
		return nil, "", err
	}
	namespace, _, err := loader.Namespace()
	return config, namespace, err
}
