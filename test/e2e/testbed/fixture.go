package testbed

import (
	"context"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
)

// These names are implemented in package fixture, which the smoke tests import because it needs no Kubernetes clientset.

// Timeout is the maximum duration of any wait in the end-to-end tests. It allows for an overloaded machine.
const Timeout = fixture.Timeout

// Node simulates a node on which agents run, sequentially or concurrently. The agents share its socket directories.
type Node = fixture.Node

// Agent is a running agent.
type Agent = fixture.Agent

// Output collects what a process writes. It is safe for concurrent use.
type Output = rig.Output

// Sidecar is an Envoy configured by "fingerpost bootstrap", together with its application's connection.
type Sidecar = fixture.Sidecar

// Manifest is a file of Kubernetes objects, for agents with a file source.
type Manifest = fixture.Manifest

const PodWithoutUID = fixture.PodWithoutUID

// WaitCommand is a running "fingerpost wait".
type WaitCommand = fixture.WaitCommand

// ClientKind is a client of the agent: an Envoy sidecar or a proxyless client.
type ClientKind = fixture.ClientKind

// RouteNode is a node whose agent reads Services and Gateway API routes from a manifest.
// Changes take effect with Apply.
type RouteNode = fixture.RouteNode

// HTTPRequest is a request from an application to its sidecar. The default method is GET.
type HTTPRequest = fixture.HTTPRequest

// NewNode returns a node with temporary socket directories. It skips the test under -short.
func NewNode(t *testing.T) *Node {
	t.Helper()
	return fixture.NewNode(t)
}

// Query runs a command with -o json against the agent, and decodes the output.
func Query[T any](t testing.TB, a *Agent, command string) T {
	t.Helper()
	return fixture.Query[T](t, a, command)
}

// RunCommand runs fingerpost with args and waits for it to exit.
func RunCommand(t testing.TB, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return fixture.RunCommand(t, args...)
}

// MemoryOf returns the current and peak resident memory of a process, in kB.
func MemoryOf(t *testing.T, pid int) (now, peak int) {
	t.Helper()
	return fixture.MemoryOf(t, pid)
}

// ProcStatus returns a field of proc_pid_status(5), in kB.
func ProcStatus(t *testing.T, pid int, field string) (kB int) {
	t.Helper()
	return fixture.ProcStatus(t, pid, field)
}

// NewShop returns a manifest with two workloads: cart has two pods, and stock has one.
func NewShop(t *testing.T) *Manifest { return fixture.NewShop(t) }

// CheckStreamStays checks that the stream is still open and served by pod.
func CheckStreamStays(t *testing.T, stream *demo.Stream, pod string) {
	t.Helper()
	fixture.CheckStreamStays(t, stream, pod)
}

// OpenStreamTo opens streams until one reaches pod, and returns that stream.
func OpenStreamTo(t *testing.T, conn *grpc.ClientConn, service, pod string) *demo.Stream {
	t.Helper()
	return fixture.OpenStreamTo(t, conn, service, pod)
}

// ForEachProtocol runs a test with delta and with state-of-the-world xDS.
func ForEachProtocol(t *testing.T, f func(t *testing.T, api string)) { fixture.ForEachProtocol(t, f) }

// ForEachClusterMode runs f for each way that Envoy can receive clusters: on demand ("delta"), all clusters over delta
// xDS ("all"), and all clusters over state-of-the-world xDS ("sotw").
func ForEachClusterMode(t *testing.T, f func(t *testing.T, api string)) {
	fixture.ForEachClusterMode(t, f)
}

// Dial returns a gRPC client connection that is closed when the test ends.
func Dial(t *testing.T, target string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	return fixture.Dial(t, target, opts...)
}

// WithTimeout returns a context that is canceled when the test ends or after Timeout.
func WithTimeout(t testing.TB) context.Context { return fixture.WithTimeout(t) }

// Call makes one call and returns the name of the pod that served it.
func Call(t testing.TB, conn *grpc.ClientConn, service string, opts ...grpc.CallOption) (string, error) {
	return fixture.Call(t, conn, service, opts...)
}

// WaitAnsweredBy waits until calls to the service are served by exactly the given pods. Even if a client picks pods at
// random, a further idle pod goes unnoticed less than once in a million times. A pod with an open stream gets fewer
// calls: use [WaitNoCallsTo] for it.
func WaitAnsweredBy(t testing.TB, conn *grpc.ClientConn, service string, pods ...string) {
	t.Helper()
	fixture.WaitAnsweredBy(t, conn, service, pods...)
}

// CallConstantly is [RepeatCall] for calls to a service.
func CallConstantly(t *testing.T, conn *grpc.ClientConn, service string) (answered func() int64, stop func()) {
	t.Helper()
	return fixture.CallConstantly(t, conn, service)
}

// RepeatCall runs call up to 100 times a second, until stop is called or a call fails. answered returns the
// number of successful calls. stop fails the test if a call failed.
func RepeatCall(t *testing.T, call func(n int64) error) (answered func() int64, stop func()) {
	t.Helper()
	return fixture.RepeatCall(t, call)
}

// WaitMoreCalls waits until 20 more calls have succeeded.
func WaitMoreCalls(t *testing.T, answered func() int64) {
	t.Helper()
	fixture.WaitMoreCalls(t, answered)
}

// CheckSame fails the test if two config dumps differ. what describes when the second dump was taken.
func CheckSame(t *testing.T, what string, before, after map[string]string) {
	t.Helper()
	fixture.CheckSame(t, what, before, after)
}

// SetNotReady sets the Ready condition of a pod from [NewPod] to false.
func SetNotReady(p *corev1.Pod) { fixture.SetNotReady(p) }

// NewExternalService returns an ExternalName Service in namespace prod, which declares that host serves bank.Accounts
// on port. minute sets the minute of its creationTimestamp.
func NewExternalService(minute int, host string, port int) *corev1.Service {
	return fixture.NewExternalService(minute, host, port)
}

// NewService returns a Service in namespace prod and EndpointSlices for the pods. minute sets the minute of its
// creationTimestamp, so a lower value makes an older Service.
func NewService(name string, minute int, portName string, pods ...*corev1.Pod) []any {
	return fixture.NewService(name, minute, portName, pods...)
}

// Ptr returns a pointer to v.
func Ptr[T any](v T) *T { return fixture.Ptr(v) }

// AddressOf returns the IP address and port at which a pod serves.
func AddressOf(p *corev1.Pod) string { return fixture.AddressOf(p) }

// NewManifest returns an empty manifest in a temporary directory.
func NewManifest(t *testing.T) *Manifest { return fixture.NewManifest(t) }

// NewPod returns a Ready pod of a ReplicaSet, in namespace prod, on node n1, with one port
// named grpc. The id web-1-a names pod a of the ReplicaSet web-1, which is revision 1.
func NewPod(id, addr string, port int) *corev1.Pod { return fixture.NewPod(id, addr, port) }

// PortOfTemplate returns the port of the pods that have the same owner as p, or 0 if there are
// none. Pods of one ReplicaSet have the same template, and so the same port.
func PortOfTemplate(pods []*corev1.Pod, p *corev1.Pod) int { return fixture.PortOfTemplate(pods, p) }

// StartServer starts a gRPC server on a unique loopback address, which stands in for a pod IP. Port 0 selects a free
// port. The server is stopped when the test ends.
func StartServer(t *testing.T, id string, port int, services []string, opts ...grpc.ServerOption) *demo.Sample {
	t.Helper()
	return fixture.StartServer(t, id, port, services, opts...)
}

// NextAddr returns a loopback address that no test of this process has used.
func NextAddr() string { return fixture.NextAddr() }

// Terminate sets the deletionTimestamp of a pod. The pod stays Ready.
func Terminate(p *corev1.Pod) { fixture.Terminate(p) }

// CheckKeys checks that a JSON object has exactly these keys.
func CheckKeys(t *testing.T, what string, v any, keys ...string) map[string]any {
	t.Helper()
	return fixture.CheckKeys(t, what, v, keys...)
}

// CheckList checks that a JSON value is a list (not null) of n elements.
func CheckList(t *testing.T, what string, v any, n int) []any {
	t.Helper()
	return fixture.CheckList(t, what, v, n)
}

// QueryJSON runs a command with -o json against the agent, and decodes the output.
func QueryJSON(t *testing.T, a *Agent, command ...string) any {
	t.Helper()
	return fixture.QueryJSON(t, a, command...)
}

// RunCommandWith is RunCommand with additional environment variables.
func RunCommandWith(t *testing.T, env []string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return fixture.RunCommandWith(t, env, args...)
}

// CheckRefused runs a command and checks that it fails with the given exit code. The only output must be one line on
// standard error that contains text.
func CheckRefused(t *testing.T, code int, text string, env []string, args ...string) {
	t.Helper()
	fixture.CheckRefused(t, code, text, env, args...)
}

// ForEachClientKind runs f with Envoy using delta xDS, Envoy using state-of-the-world xDS, and a proxyless grpc-go
// client. f receives a function that starts the client.
func ForEachClientKind(t *testing.T, service string, f func(*testing.T, *Node, func() ClientKind)) {
	fixture.ForEachClientKind(t, service, f)
}

// WaitNoCallsTo waits until s stops receiving calls while the count returned by answered keeps increasing.
func WaitNoCallsTo(t *testing.T, s *demo.Sample, service string, answered func() int64) {
	t.Helper()
	fixture.WaitNoCallsTo(t, s, service, answered)
}

// RestartStuckCalls works around a race in grpc-go 1.85 (http2Client.NewStream). A call that picks a connection just
// before the load balancer drops it waits until that connection closes, which an open stream prevents. The option
// starts a unary call again if it has sent nothing for three seconds. It does not hide errors.
func RestartStuckCalls() grpc.DialOption { return fixture.RestartStuckCalls() }

// NewRouteNode returns a node with an empty manifest. Its agent starts on the first Apply.
func NewRouteNode(t *testing.T) *RouteNode { return fixture.NewRouteNode(t) }

// NewRoute returns a route whose parent is a Service in namespace prod. rules is a YAML list.
func NewRoute(t *testing.T, kind, ns, name, parent, rules string) any {
	t.Helper()
	return fixture.NewRoute(t, kind, ns, name, parent, rules)
}

// EchoHandler responds with name, the request's method and path, and the named headers.
func EchoHandler(name string, headers ...string) http.HandlerFunc {
	return fixture.EchoHandler(name, headers...)
}
