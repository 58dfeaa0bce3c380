//go:build integration

package diagnosis_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/reflect/protodesc"
	pb "google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// cartAPI is the descriptor of a cart service. Clients call Say, and never Clear.
type cartAPI struct{ *pb.FileDescriptorProto }

func (api cartAPI) field(message int) *pb.FieldDescriptorProto {
	return api.MessageType[message].Field[0]
}

func newCartAPI() cartAPI {
	message := func(name string) *pb.DescriptorProto {
		return &pb.DescriptorProto{Name: &name, Field: []*pb.FieldDescriptorProto{{
			Name: new("value"), Number: new(int32(1)), Type: pb.FieldDescriptorProto_TYPE_STRING.Enum(),
			Label: pb.FieldDescriptorProto_LABEL_OPTIONAL.Enum(),
		}}}
	}
	dot := strings.LastIndexByte(cartService, '.')
	return cartAPI{&pb.FileDescriptorProto{
		Name: new("cart.proto"), Package: new(cartService[:dot]), Syntax: new("proto3"),
		MessageType: []*pb.DescriptorProto{message("Request"), message("Response"), message("Unused")},
		Service: []*pb.ServiceDescriptorProto{{Name: new(cartService[dot+1:]), Method: []*pb.MethodDescriptorProto{
			{Name: new("Say"), InputType: new("Request"), OutputType: new("Response")},
			{Name: new("Clear"), InputType: new("Unused"), OutputType: new("Unused")},
		}}},
	}}
}

// serveAPI starts a ready pod whose server describes an API by reflection.
func (n *serviceNode) serveAPI(id string, api cartAPI) *testbed.TLSPod {
	t := n.T
	app, _, _ := strings.Cut(id, "-")
	pod := n.NewPod(id, mtls.Disabled, func(p *corev1.Pod) { p.Labels["app"] = app })
	files, err := protodesc.NewFiles(&pb.FileDescriptorSet{File: []*pb.FileDescriptorProto{api.FileDescriptorProto}})
	must(t, err)
	say := func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
		return wrapperspb.String(id), nil
	}
	server := grpc.NewServer()
	server.RegisterService(&grpc.ServiceDesc{ServiceName: cartService, Methods: []grpc.MethodDesc{{MethodName: "Say", Handler: say}}}, nil)
	reflectionv1.RegisterServerReflectionServer(server, reflection.NewServerV1(reflection.ServerOptions{Services: server, DescriptorResolver: files}))
	listener := rig.Listen(t, pod.Network, fmt.Sprint(":", serverPort))
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	n.servers = append(n.servers, pod.SetReady())
	return pod
}

// startCalledAPI starts the first revision of an application, and returns once the agent has recorded a client's calls.
func (n *serviceNode) startCalledAPI(app string, client *testbed.TLSPod) {
	n.serveAPI(app+"-1-a", newCartAPI())
	address := addressOf(n.create(newService(app, "grpc", "")))
	client.WaitRedirected(address)
	callTimes(n.T, client.Dial(address), 1)
	rig.Eventually(n.T, testbed.Timeout, func() error {
		_, history, err := n.Agent.Get("/calls/history")
		if err == nil && !strings.Contains(history, `"Deployment/`+app+`"`) {
			err = fmt.Errorf("the history lacks %s: %s", app, history)
		}
		return err
	})
	time.Sleep(time.Second) // revisions are ordered by their creation time, which has whole seconds
}

func incompatibleRevision(t *testing.T) *scene {
	n := newServiceNode(t)
	client := n.NewPod("web-1-a", mtls.Disabled).StartSidecar().SetReady()
	n.startCalledAPI("cart", client)
	var pod *testbed.TLSPod
	s := &scene{target: podTarget(n.TLSNode, client), says: []string{"Request.value", "Deployment/web"}}
	s.explained = "workload " + n.API.NS + "/cart"
	s.cause = func() {
		api := newCartAPI()
		api.field(0).Number = new(int32(2))
		pod = n.serveAPI("cart-2-a", api)
	}
	s.remedy = func() { n.API.Remove(t, pod.Pod) }
	return s
}

func TestIncompatibleRevisionsRaiseOneEvent(t *testing.T) {
	n := newServiceNode(t)
	mtlsfixture.AllowLease(n.TLSNode)
	n.RestartAgent()
	client := n.NewPod("web-1-a", mtls.Disabled).StartSidecar().SetReady()
	changes := []struct {
		app, want string
		edit      func(cartAPI)
	}{
		{"compatible", "", func(api cartAPI) {
			api.field(0).Name, api.field(1).Type = new("text"), pb.FieldDescriptorProto_TYPE_BYTES.Enum()
			api.field(2).Type = pb.FieldDescriptorProto_TYPE_DOUBLE.Enum()
		}},
		{"encoding", "Response.value (number 1) changed from string to int64", func(api cartAPI) {
			api.field(1).Type = pb.FieldDescriptorProto_TYPE_INT64.Enum()
		}},
		{"number", "Request.value changed its number from 1 to 2", func(api cartAPI) { api.field(0).Number = new(int32(2)) }},
		{"streaming", "changed from unary to server streaming", func(api cartAPI) { api.Service[0].Method[0].ServerStreaming = new(true) }},
	}
	warnings := func() (all []corev1.Event) {
		list, err := n.API.Client.CoreV1().Events(n.API.NS).List(t.Context(), metav1.ListOptions{FieldSelector: "type=Warning"})
		must(t, err)
		return list.Items
	}
	for _, c := range changes {
		n.startCalledAPI(c.app, client)
		api := newCartAPI()
		c.edit(api)
		n.serveAPI(c.app+"-2-a", api)
		if c.want == "" {
			continue
		}
		began := time.Now()
		rig.Eventually(t, testbed.Timeout, func() error {
			for _, e := range warnings() {
				namesAll := strings.Contains(e.Message, cartService+"/Say") && strings.Contains(e.Message, c.want) &&
					strings.Contains(e.Message, "called by "+n.API.NS+"/Deployment/web")
				if e.Reason == report.ReasonWireIncompatible && e.InvolvedObject.Name == c.app+"-2" && namesAll {
					t.Logf("after %v: %s", time.Since(began).Round(100*time.Millisecond), e.Message)
					return nil
				}
			}
			return fmt.Errorf("no Event says %q: %+v", c.want, warnings())
		})
	}
	waitProblems := func(want int) {
		rig.Eventually(t, testbed.Timeout, func() error {
			got := 0
			for _, p := range n.Agent.Status().Problems {
				if p.Is(diagnosis.WireIncompatible) {
					got++
				}
			}
			if got != want {
				return fmt.Errorf("%d problems, want %d", got, want)
			}
			return nil
		})
	}
	waitProblems(3)
	n.NewPod("web-2-a", mtls.Disabled).SetReady()
	client.Sidecar.Stop()
	n.API.Remove(t, client.Pod)
	waitProblems(0)
	// All four applications serve one gRPC service, but no call has named only that.
	if all := warnings(); len(all) != 3 {
		t.Errorf("%d warnings, want 3: %+v", len(all), all)
	}
}
