package demo

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc"
)

// Namespace is the Kubernetes namespace of the demo's pods.
const Namespace = "shop"

// pod is a simulated pod, backed by a sample server.
type pod struct {
	*Sample
	Workload string
	services []string
	isSlow   atomic.Bool
}

// cluster stands in for a Kubernetes cluster. The agent reads its pods from a file.
type cluster struct {
	file string
	pods []*pod
	ip   int // last octet of the newest pod's address; addresses are not reused
}

// start adds a pod that serves the services. Pods of one workload share a
// port and differ in address, as in a cluster.
func (c *cluster) start(workload string, services ...string) (*pod, error) {
	port, n := 0, 0
	for _, m := range c.pods {
		if m.Workload == workload {
			port = m.Port()
			n++
		}
	}
	name := fmt.Sprintf("%s-7d9c5-%c", workload, 'a'+n)
	m := &pod{Workload: workload, services: services}
	var errs []error
	for c.ip = max(c.ip, 1) + 1; c.ip < 255; c.ip++ {
		s, err := StartSample(name, fmt.Sprintf("127.0.0.%d:%d", c.ip, port), services, grpc.UnaryInterceptor(m.delay))
		if err == nil {
			m.Sample = s
			c.pods = append(c.pods, m)
			return m, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// podsOf returns the pods of a workload, sorted by name.
func (c *cluster) podsOf(workload string) []*pod {
	return slices.DeleteFunc(slices.Clone(c.pods), func(p *pod) bool { return p.Workload != workload })
}

func podNames(pods []*pod) []string {
	names := make([]string, len(pods))
	for i, p := range pods {
		names[i] = p.Name
	}
	return names
}

// remove removes a pod from the cluster. Its sample keeps running.
func (c *cluster) remove(m *pod) {
	c.pods = slices.DeleteFunc(c.pods, func(o *pod) bool { return o == m })
}

func (c *cluster) stop() {
	for _, m := range c.pods {
		m.Stop()
	}
}

// caller is the client pod that the demo's Envoy belongs to, and proxylessCaller is the pod of its proxyless client.
const caller, proxylessCaller = "web-7d9c5-a", "client-7d9c5-a"

// podYAML is a format for a pod's name, workload, ports and address. A text/template would make the binary larger:
// it calls methods by name, which disables dead method elimination.
const podYAML = `
- apiVersion: v1
  kind: Pod
  metadata:
    name: %[1]s
    namespace: ` + Namespace + `
    uid: uid-%[1]s
    labels: {pod-template-hash: 7d9c5}
    ownerReferences:
    - {apiVersion: apps/v1, kind: ReplicaSet, name: %[2]s-7d9c5, uid: uid-%[2]s, controller: true}
  spec:
    nodeName: demo
    containers:
    - name: app
      ports: [%[3]s]
  status:
    phase: Running
    podIP: %[4]s
    conditions:
    - {type: Ready, status: "True"}`

// write atomically replaces the pod file.
func (c *cluster) write() error {
	var b bytes.Buffer
	b.WriteString("apiVersion: v1\nkind: List\nitems:")
	fmt.Fprintf(&b, podYAML, caller, "web", "", "127.0.0.1")
	fmt.Fprintf(&b, podYAML, proxylessCaller, "client", "", "127.0.0.254")
	for _, m := range c.pods {
		fmt.Fprintf(&b, podYAML, m.Name, m.Workload, fmt.Sprintf("{name: grpc, containerPort: %d}", m.Port()), m.IP())
	}
	b.WriteByte('\n')
	tmp := filepath.Join(filepath.Dir(c.file), ".pods.tmp")
	if err := os.WriteFile(tmp, b.Bytes(), 0o644); err != nil {
		return err
	}
	return os.Rename(tmp, c.file)
}
