// Command endpoints prints the endpoints that kube-proxy chooses. It runs the code of kube-proxy.
//
// It reads a JSON array of [Case] from standard input. For each case it writes the sorted addresses to which the
// kube-proxy of the node sends connections to the port of the Service.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/proxy"
)

// Case is a Service with its EndpointSlices, as a node sees it.
type Case struct {
	Node    string // of kube-proxy
	Zone    string // of the node; empty: it has no label
	Port    string // name of the Service's port
	Service corev1.Service
	Slices  []discoveryv1.EndpointSlice
}

func main() {
	var cases []Case
	if err := json.NewDecoder(os.Stdin).Decode(&cases); err != nil {
		fmt.Fprintln(os.Stderr, "endpoints:", err)
		os.Exit(1)
	}
	chosen := make([][]string, len(cases))
	for i := range cases {
		chosen[i] = cases[i].choose()
	}
	if err := json.NewEncoder(os.Stdout).Encode(chosen); err != nil {
		fmt.Fprintln(os.Stderr, "endpoints:", err)
		os.Exit(1)
	}
}

// choose returns the endpoints for the first IP family of the Service.
func (c *Case) choose() []string {
	family := c.Service.Spec.IPFamilies[0]
	services, endpoints := proxy.ServicePortMap{}, proxy.EndpointsMap{}
	changes := proxy.NewServiceChangeTracker(family, nil, nil)
	changes.Update(nil, &c.Service)
	services.Update(changes)
	sliceChanges := proxy.NewEndpointsChangeTracker(family, c.Node, nil, nil)
	for i := range c.Slices {
		sliceChanges.EndpointSliceUpdate(&c.Slices[i], false)
	}
	endpoints.Update(sliceChanges)
	name := proxy.ServicePortName{
		NamespacedName: types.NamespacedName{Namespace: c.Service.Namespace, Name: c.Service.Name}, Port: c.Port, Protocol: corev1.ProtocolTCP,
	}
	addresses := []string{}
	if port, ok := services[name]; ok {
		_, _, reachable, _ := proxy.CategorizeEndpoints(endpoints[name], port, c.Node, map[string]string{corev1.LabelTopologyZone: c.Zone})
		for _, e := range reachable {
			addresses = append(addresses, e.String())
		}
	}
	slices.Sort(addresses)
	return addresses
}
