// Command kube-router runs only kube-router's NetworkPolicy controller, for tests. It changes the iptables rules and IP
// sets of its network namespace.
//
//	kube-router KUBECONFIG NODE
package main

import (
	"log"
	"os"
	"sync"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/svcip"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

func main() {
	if len(os.Args) != 3 || os.Args[1] == "" {
		log.Fatal("usage: kube-router KUBECONFIG NODE")
	}
	client := must(kubernetes.NewForConfig(must(clientcmd.BuildConfigFromFlags("", os.Args[1]))))
	watched := informers{
		pods:       watch(client.CoreV1().RESTClient(), "pods", &corev1.Pod{}),
		namespaces: watch(client.CoreV1().RESTClient(), "namespaces", &corev1.Namespace{}),
		policies:   watch(client.NetworkingV1().RESTClient(), "networkpolicies", &networkingv1.NetworkPolicy{}),
	}

	config := options.NewKubeRouterConfig()
	config.EnableIPv4, config.HostnameOverride = true, os.Args[2]
	// The default range would exempt the addresses of test nodes.
	ranges := must(svcip.NewValidator(svcip.Config{ClusterIPCIDRs: []string{"192.0.2.0/24"}, EnableIPv4: true}))
	tables, sets, err := netpol.NewIPTablesHandlers(config)
	if err != nil {
		log.Fatal(err)
	}
	c := must(netpol.NewNetworkPolicyController(client, config, watched, &sync.Mutex{}, nil, tables, sets, ranges, nil))

	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	var running sync.WaitGroup
	running.Add(1)
	go c.Run(heartbeats, nil, &running)
	for range heartbeats {
		log.Print("syncing")
	}
}

// informers implements [netpol.Informers].
type informers struct{ pods, namespaces, policies cache.SharedIndexInformer }

func (i informers) Pods() cache.SharedIndexInformer            { return i.pods }
func (i informers) Namespaces() cache.SharedIndexInformer      { return i.namespaces }
func (i informers) NetworkPolicies() cache.SharedIndexInformer { return i.policies }

// watch returns a synced informer.
func watch(client cache.Getter, resource string, kind runtime.Object) cache.SharedIndexInformer {
	source := cache.NewListWatchFromClient(client, resource, "", fields.Everything())
	informer := cache.NewSharedIndexInformer(source, kind, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	go informer.Run(nil)
	cache.WaitForCacheSync(nil, informer.HasSynced)
	return informer
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
