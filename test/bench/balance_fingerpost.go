package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// fingerpost is the real agent and real sidecars, with default settings.
var fingerpost = way{"fingerpost", startFingerpost}

const objectsFile = "objects.yaml"

func startFingerpost(ctx context.Context, u *setup) error {
	if err := u.startAgents(ctx); err != nil {
		return err
	}
	if u.scenario.simulated > 0 {
		return u.simulateSidecars(ctx)
	}
	for node, agent := range u.agents {
		for i := range u.scenario.sidecars {
			if err := u.addSidecar(ctx, rig.SocketsIn(agent.dir).ADS, node, i); err != nil {
				return err
			}
		}
	}
	if u.scenario.peers {
		return u.waitForPeers(ctx)
	}
	return nil
}

func (u *setup) addSidecar(ctx context.Context, socket string, node, i int) error {
	pod := callerName(node, i)
	conf, err := u.bootstrap(ctx, socket, "shop/"+pod)
	if err == nil && u.noSampling {
		conf, err = withoutSampling(conf)
	}
	if err != nil {
		return err
	}
	network, err := u.addNetwork()
	if err == nil && u.scenario.peers {
		err = u.host.WirePod(pod, network, u.callerIP(node, i))
	}
	if err != nil {
		return err
	}
	return u.addProxyIn(ctx, network, conf)
}

func (u *setup) bootstrap(ctx context.Context, socket, id string) ([]byte, error) {
	if !u.ownBootstrap {
		return bootstrap.Envoy(bootstrap.Options{ADSSocket: socket, NodeID: id})
	}
	cmd := exec.CommandContext(ctx, u.r.bin, "bootstrap", "--format", "envoy", "--ads-socket", socket, "--node-id", id)
	cmd.Stderr = os.Stderr
	return cmd.Output()
}

func (u *setup) startAgents(ctx context.Context) error {
	u.publish = func() error {
		objects, err := u.objects()
		if err != nil {
			return err
		}
		return u.replaceFile(objectsFile, objects)
	}
	if err := u.publish(); err != nil {
		return err
	}
	peerFlags, err := u.peerFlags()
	if err != nil {
		return err
	}
	if u.host, err = u.addNetwork(); err != nil {
		return err
	}
	for node := range u.scenario.agents {
		a := &nodeAgent{dir: filepath.Join(u.dir, nodeName(node))}
		flags := append(peerFlags(node), "--node-name", nodeName(node),
			"--source", "file:"+filepath.Join(u.dir, objectsFile), "--http-address", "", "--state-dir", "")
		if err := u.host.Do(func() (err error) {
			a.process, err = u.r.startAgent(ctx, a.dir, flags...)
			return err
		}); err != nil {
			return err
		}
		u.onStop(a.stop)
		u.agents = append(u.agents, a)
	}
	return nil
}

func nodeName(node int) string      { return fmt.Sprintf("n%d", node) }
func callerName(node, i int) string { return fmt.Sprintf("web-%d-%d", node, i) }

// podFormat is a format for a pod's workload, name, node, address, annotations, ports, further labels, creation time
// and revision.
const podFormat = `---
apiVersion: v1
kind: Pod
metadata:
  name: %[2]s
  namespace: shop
  uid: %[2]s
  creationTimestamp: %[8]q
  labels: {app: %[1]s, pod-template-hash: h%[9]d%[7]s}
  annotations: %[5]s
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: %[1]s-h%[9]d, uid: %[1]s-h%[9]d, controller: true}]
spec: {nodeName: %[3]s, containers: [{name: app, image: app, ports: [%[6]s]}]}
status:
  phase: Running
  podIP: %[4]s
  conditions: [{type: Ready, status: "True", lastTransitionTime: %[8]q}]
`

// serviceFormat is a format for the Service's port and endpoints.
const serviceFormat = `---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop, uid: service}
spec: {clusterIP: 127.0.19.1, selector: {app: cart}, ports: [{name: grpc, port: %[1]d}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart-1, namespace: shop, uid: slice, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{name: grpc, port: %[1]d}]
endpoints:
%[2]s`

// endpointFormat is a format for an endpoint's pod, node and address.
const endpointFormat = `- addresses: [%[3]s]
  nodeName: %[2]s
  conditions: {ready: true}
  targetRef: {kind: Pod, namespace: shop, name: %[1]s, uid: %[1]s}
`

// objects returns the Kubernetes objects of the callers, the pods and their Service.
func (u *setup) objects() (string, error) {
	annotations, err := json.Marshal(u.annotations)
	if err != nil {
		return "", err
	}
	const zoneLabel = ", topology.kubernetes.io/zone: "
	localZone := ""
	if u.scenario.localPods > 0 {
		localZone = zoneLabel + "a"
	}
	var pods, endpoints strings.Builder
	for node := range u.scenario.agents {
		for i := range u.scenario.sidecars + u.scenario.simulated + u.scenario.proxyless.count {
			fmt.Fprintf(&pods, podFormat, "web", callerName(node, i), nodeName(node), u.callerIP(node, i), "{}", "", localZone,
				anHourAgo.Format(time.RFC3339), 0)
		}
		if u.scenario.peers {
			fmt.Fprintf(&pods, agentPodFormat, nodeName(node), nodeIP(node), peerPort)
		}
	}
	port := fmt.Sprintf("{name: grpc, containerPort: %d}", cartPort)
	for i, p := range u.pods {
		node, zone := nodeName(i%u.scenario.agents), localZone
		if u.scenario.isRemote(i) {
			node, zone = "remote", zoneLabel+"b"
		}
		fmt.Fprintf(&pods, podFormat, "cart", p.name, node, p.ip, annotations, port, zone,
			p.created.Format(time.RFC3339), p.revision)
		fmt.Fprintf(&endpoints, endpointFormat, p.name, node, p.ip)
	}
	return pods.String() + fmt.Sprintf(serviceFormat, cartPort, endpoints.String()), nil
}

// nodeAgent is a running agent.
type nodeAgent struct {
	*process
	dir string
}

func (a *nodeAgent) get(ctx context.Context, path string) ([]byte, error) {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", rig.SocketsIn(a.dir).Admin)
		},
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://agent"+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s returned %s: %s", path, response.Status, body)
	}
	return body, err
}

// agentCounters has the series behind each figure that the agents count.
var agentCounters = map[figure]string{
	demotions: "fingerpost_demotions_total{",
	findings:  `fingerpost_peer_findings_total{result="accepted"}`,
}

// metric returns the sum of the series that begin with a prefix.
func (a *nodeAgent) metric(ctx context.Context, prefix string) (total float64, err error) {
	metrics, err := a.get(ctx, adminapi.Metrics.Path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(metrics)) {
		if strings.HasPrefix(line, prefix) {
			n, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			if err != nil {
				return 0, err
			}
			total += n
		}
	}
	return total, nil
}

// demoted returns the IP addresses of the pods that are currently demoted.
func (a *nodeAgent) demoted(ctx context.Context) (ips []string, err error) {
	body, err := a.get(ctx, adminapi.Pools.Path)
	if err != nil {
		return nil, err
	}
	pools, err := adminapi.Decode[[]callstats.Pool](body)
	for _, pool := range pools {
		for _, p := range pool.Pods {
			if p.Demotion != nil {
				ips = append(ips, p.Address)
			}
		}
	}
	return ips, err
}
