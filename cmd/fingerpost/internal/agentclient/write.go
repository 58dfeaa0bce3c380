package agentclient

import (
	"errors"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// OpenAPI returns a client of the API server with the user's rights, also if the agent of this node is asked. It must be
// closed.
func (f *Flags) OpenAPI() (*kubeclient.Client, error) {
	config, err := f.clientConfig().ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("no cluster is configured, and agents change nothing: give --kubeconfig or KUBECONFIG")
	}
	if err != nil {
		return nil, err
	}
	return kubeclient.New(config)
}
