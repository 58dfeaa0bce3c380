package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	benchNamespace = "bench"
	// servicesAnnotation declares a pod's gRPC services, so that the agent does not use reflection.
	servicesAnnotation = "fingerpost.dev/services"
	clusterNameFormat  = benchNamespace + "/shop.Service%05d"
)

// clusterName returns the name of the Envoy cluster of service i.
func clusterName(i int) string { return fmt.Sprintf(clusterNameFormat, i) }

// testCluster is an API server whose pods declare their services, with a process of ADS clients.
type testCluster struct {
	r              *runner
	dir            string
	api            *harness.APIServer
	services, each int // each: pods of a service
	clients        *clientProcess
}

// newTestCluster starts an API server without pods.
func newTestCluster(ctx context.Context, r *runner, each int) (_ *testCluster, err error) {
	c := &testCluster{r: r, each: each}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	if c.dir, err = os.MkdirTemp(r.dir, "cluster"); err != nil {
		return nil, err
	}
	if c.api, err = startAPIServer(ctx); err != nil {
		return nil, err
	}
	c.clients, err = startClients(ctx)
	return c, err
}

func (c *testCluster) stop() {
	if c.clients != nil {
		c.clients.stop()
	}
	if c.api != nil {
		c.api.Close()
	}
}

// addServices writes pods until the cluster has that many services.
func (c *testCluster) addServices(ctx context.Context, services int) error {
	pods := func(yield func(*corev1.Pod) bool) {
		i := c.services * c.each
		for pod := range clusterPods(i, services*c.each, c.each) {
			_, service, _ := strings.Cut(clusterName(i/c.each), "/")
			pod.Annotations = map[string]string{servicesAnnotation: "8080=" + service}
			i++
			if !yield(pod) {
				return
			}
		}
	}
	if err := writePods(ctx, c.api, pods, services*c.each); err != nil {
		return err
	}
	c.services = services
	return nil
}

// controlPlane is an ADS server under test.
type controlPlane struct {
	*process
	name, path string // path is the server's socket
}

// startControlPlanes returns functions that start the agent and its baseline.
func (c *testCluster) startControlPlanes() [2]func(context.Context) (*controlPlane, error) {
	return [2]func(context.Context) (*controlPlane, error){c.startAgent, c.startLinearServer}
}

func (c *testCluster) startAgent(ctx context.Context) (*controlPlane, error) {
	return c.startAgentOf(ctx, c.r, "fingerpost")
}

// startAgentOf starts the agent that a runner measures.
func (c *testCluster) startAgentOf(ctx context.Context, r *runner, name string) (*controlPlane, error) {
	dir, err := os.MkdirTemp(c.dir, "agent")
	if err != nil {
		return nil, err
	}
	p, err := r.startAgent(ctx, dir, "--node-name", "node-1", "--kubeconfig", c.api.Kubeconfig,
		"--state-dir", filepath.Join(dir, "state"), "--http-address", "", "--peer-address", "")
	return &controlPlane{process: p, name: name, path: rig.SocketsIn(dir).ADS}, err
}

func (c *testCluster) startLinearServer(ctx context.Context) (*controlPlane, error) {
	if c.r.against != "" {
		return c.startAgentOf(ctx, &runner{bin: c.r.against}, "other agent")
	}
	dir, err := os.MkdirTemp(c.dir, "linear")
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "ads.sock")
	p, err := startChild(ctx, dir, "linear", c.api.Kubeconfig, path)
	return &controlPlane{process: p, name: "linear-cache", path: path}, err
}

// startAPIServer starts an API server with the namespace of the pods.
func startAPIServer(ctx context.Context, args ...string) (*harness.APIServer, error) {
	api, err := harness.NewAPIServerWith(args...)
	if err != nil {
		return nil, fmt.Errorf("%w (run make test to install it)", err)
	}
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: benchNamespace}}
	if _, err := api.Client.CoreV1().Namespaces().Create(ctx, ns, metav1.CreateOptions{}); err != nil {
		api.Close()
		return nil, err
	}
	return api, nil
}

// newProtobufClient returns a client without a rate limit.
func newProtobufClient(kubeconfig string) (*kubernetes.Clientset, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	config.ContentType, config.QPS = "application/vnd.kubernetes.protobuf", -1
	return kubernetes.NewForConfig(config)
}

// podNumber returns the number of the pod to which [clusterPods] assigned addr.
func podNumber(addr netip.Addr) int {
	b := addr.As4()
	b[0] = 0
	return int(binary.BigEndian.Uint32(b[:]))
}

func podName(i, each int) string { return fmt.Sprintf("checkout-%d-5d9f8c7b6d-%05d", i/each, i) }

func isReady(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// clusterPods yields the pods numbered from through to-1, with each pods per ReplicaSet. The pods have a realistic
// size, although only the kubelet needs most of their fields.
func clusterPods(from, to, each int) iter.Seq[*corev1.Pod] {
	created := metav1.NewTime(time.Unix(1.75e9, 0))
	fields := []byte("{" + strings.Repeat(`"f:containers":{"k:{\"name\":\"app\"}":{".":{},"f:env":{}}},`, 10) + `"f:phase":{}}`)
	var env []corev1.EnvVar
	for i := range 30 {
		env = append(env, corev1.EnvVar{Name: fmt.Sprintf("CHECKOUT_SETTING_%d", i), Value: "a value of an ordinary length"})
	}
	volume := corev1.Volume{Name: "kube-api-access", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	yes, grace := true, int64(30)
	return func(yield func(*corev1.Pod) bool) {
		for i := from; i < to; i++ {
			owner, ip, node := fmt.Sprintf("checkout-%d-5d9f8c7b6d", i/each), fmt.Sprintf("10.%d.%d.%d", i>>16, i>>8&255, i&255), i%500
			status := corev1.PodStatus{
				Phase: corev1.PodRunning, HostIP: fmt.Sprintf("172.16.%d.%d", node>>8, node&255), PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}, StartTime: &created,
				ContainerStatuses: []corev1.ContainerStatus{{
					Name: "app", Ready: true, Started: &yes, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: created}},
					Image: "registry.example/shop/checkout:v1.2.3", ImageID: "registry.example/shop/checkout@sha256:" + strings.Repeat("0", 64), ContainerID: "containerd://" + strings.Repeat("1", 64),
				}},
			}
			for _, c := range []corev1.PodConditionType{"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"} {
				status.Conditions = append(status.Conditions, corev1.PodCondition{Type: c, Status: corev1.ConditionTrue, LastTransitionTime: created})
			}
			pod := &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{
					Namespace: benchNamespace, Name: fmt.Sprintf("%s-%05d", owner, i), UID: types.UID(fmt.Sprintf("3b241101-0000-4000-8000-%012d", i)),
					CreationTimestamp: created,
					Labels:            map[string]string{"app.kubernetes.io/name": "checkout", "pod-template-hash": "5d9f8c7b6d", "topology.kubernetes.io/zone": fmt.Sprintf("zone-%d", node%3)},
					OwnerReferences: []metav1.OwnerReference{{
						APIVersion: "apps/v1", Kind: "ReplicaSet", Name: owner, UID: types.UID(fmt.Sprintf("9d1f6c1e-0000-4000-8000-%012d", i/each)), Controller: &yes,
					}},
				},
				Spec: corev1.PodSpec{
					NodeName: fmt.Sprintf("node-%d", node), RestartPolicy: corev1.RestartPolicyAlways, TerminationGracePeriodSeconds: &grace,
					DNSPolicy: corev1.DNSClusterFirst, ServiceAccountName: "checkout", SecurityContext: &corev1.PodSecurityContext{}, SchedulerName: "default-scheduler",
					Volumes: []corev1.Volume{volume},
					Containers: []corev1.Container{{
						Name: "app", Image: "registry.example/shop/checkout:v1.2.3", Env: env,
						Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080, Protocol: corev1.ProtocolTCP}},
					}},
				},
				Status: status,
			}
			for _, manager := range []string{"kube-controller-manager", "kubelet", "kube-scheduler"} {
				pod.ManagedFields = append(pod.ManagedFields, metav1.ManagedFieldsEntry{
					Manager: manager, Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "v1", Time: &created,
					FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(string(fields)),
				})
			}
			if !yield(pod) {
				return
			}
		}
	}
}

// writePods writes pods, and returns when the API server lists n pods.
func writePods(ctx context.Context, api *harness.APIServer, pods iter.Seq[*corev1.Pod], n int) error {
	if err := api.WritePods(ctx, pods); err != nil {
		return err
	}
	return awaitPods(ctx, api.Config, n)
}

// awaitPods waits until a watch-list returns n pods. The API server closes watch-lists while it is still loading pods
// from etcd.
func awaitPods(ctx context.Context, config *rest.Config, n int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		_, _, err := listPods(ctx, config, n)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("failed to list the %d pods that were written: %w", n, err)
		}
	}
}

// errListed stops a watch after its initial list.
var errListed = errors.New("all pods were listed")

// listPods lists all pods without decoding them, so that it measures only the API server. It returns the duration and
// the number of bytes, or an error if the number of pods is not n.
func listPods(ctx context.Context, config *rest.Config, n int) (time.Duration, int, error) {
	began := time.Now()
	pods, size := 0, 0
	err := watchPods(ctx, config, func(frame []byte) error {
		size += len(frame)
		if bytes.HasPrefix(frame, bookmarkPrefix) {
			return errListed
		}
		pods++
		return nil
	})
	switch {
	case !errors.Is(err, errListed):
		return 0, 0, err
	case pods != n:
		return 0, 0, fmt.Errorf("the API server lists %d pods, want %d", pods, n)
	}
	return time.Since(began), size, nil
}

// bookmarkPrefix is the prefix of a bookmark event.
var bookmarkPrefix = []byte("\x0a\x08BOOKMARK")

// watchPods watches all pods and calls f with each raw event, until f returns an error or ctx is canceled.
func watchPods(ctx context.Context, config *rest.Config, f func([]byte) error) error {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	return watchURL(ctx, client, config.Host+"/api/v1/pods?watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", f)
}

// watchURL is [watchPods] for any watch.
func watchURL(ctx context.Context, client *http.Client, url string, f func([]byte) error) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", runtime.ContentTypeProtobuf+";stream=watch")
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	var frame []byte
	for {
		var head [4]byte
		if _, err := io.ReadFull(resp.Body, head[:]); err != nil {
			return err
		}
		length := binary.BigEndian.Uint32(head[:])
		if length > 16<<20 {
			return fmt.Errorf("invalid watch event size: %d bytes", length)
		}
		if cap(frame) < int(length) {
			frame = make([]byte, length)
		}
		frame = frame[:length]
		if _, err := io.ReadFull(resp.Body, frame); err != nil {
			return err
		}
		if err := f(frame); err != nil {
			return err
		}
	}
}
