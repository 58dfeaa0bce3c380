//go:build integration

package limits_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// imports are the files on which an API with HTTP rules depends.
var imports = []protoreflect.FileDescriptor{
	descriptorpb.File_google_protobuf_descriptor_proto,
	annotations.File_google_api_http_proto,
	annotations.File_google_api_annotations_proto,
}

// newAPI returns a file with the message Item, and no services.
func newAPI(pkg string) *descriptorpb.FileDescriptorProto {
	return &descriptorpb.FileDescriptorProto{
		Name: new(pkg + ".proto"), Package: new(pkg), Syntax: new("proto3"),
		MessageType: []*descriptorpb.DescriptorProto{newMessage("Item", 1)},
	}
}

func newMessage(name string, fields int) *descriptorpb.DescriptorProto {
	return &descriptorpb.DescriptorProto{Name: new(name), Field: repeat(fields, func(i int) *descriptorpb.FieldDescriptorProto {
		return &descriptorpb.FieldDescriptorProto{
			Name: new(fmt.Sprint("field", i)), Number: new(int32(1 + i)), Type: descriptorpb.FieldDescriptorProto_TYPE_STRING.Enum(),
		}
	})}
}

func newMethod(name string) *descriptorpb.MethodDescriptorProto {
	return &descriptorpb.MethodDescriptorProto{Name: new(name), InputType: new("Item"), OutputType: new("Item")}
}

// listedServices implements [reflection.ServiceInfoProvider].
type listedServices map[string]grpc.ServiceInfo

func (l listedServices) GetServiceInfo() map[string]grpc.ServiceInfo { return l }

// addAPIServer starts a server with reflection for a file, and adds a Service with one pod on this node.
func (n node) addAPIServer(name string, api *descriptorpb.FileDescriptorProto) {
	files, services := &protoregistry.Files{}, listedServices{}
	for _, file := range imports {
		must(n.T, files.RegisterFile(file))
	}
	file, err := protodesc.NewFile(api, files)
	must(n.T, err)
	must(n.T, files.RegisterFile(file))
	for _, service := range api.Service {
		services[api.GetPackage()+"."+service.GetName()] = grpc.ServiceInfo{}
	}
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		return s.SendMsg(wrapperspb.String(name)) // it is encoded like an Item
	}))
	reflectionv1.RegisterServerReflectionServer(s, reflection.NewServerV1(reflection.ServerOptions{
		Services: services, DescriptorResolver: files,
	}))
	n.addService(name, 1, listen(n.T, s))
	n.Pods[len(n.Pods)-1].Spec.NodeName = "n1"
}

func TestCapacityOfTranscoding(t *testing.T) {
	const descriptorBytes = 57_000 // as in the reference
	api, get := newAPI("shop.v1"), newMethod("Get")
	get.Options = &descriptorpb.MethodOptions{}
	proto.SetExtension(get.Options, annotations.E_Http, &annotations.HttpRule{Pattern: &annotations.HttpRule_Get{Get: "/v1/cart"}})
	api.Dependency = []string{annotations.File_google_api_annotations_proto.Path()}
	api.Service = []*descriptorpb.ServiceDescriptorProto{{Name: new("Cart"), Method: []*descriptorpb.MethodDescriptorProto{get}}}
	room := descriptorBytes
	for _, file := range imports {
		room -= proto.Size(protodesc.ToFileDescriptorProto(file))
	}
	for i := 0; proto.Size(api) < room; i++ {
		api.MessageType = append(api.MessageType, newMessage(fmt.Sprint("Message", i), 10))
	}

	n, matches := newNode(t), tooMany(budget.Transcoding, 1)
	n.addAPIServer("cart", api)
	for i := range matches {
		n.addRoute(gateway.HTTPRoute, fmt.Sprintf("route-%04d", i), "cart", tenantRule(i, "cart"))
	}
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	isTranscoded := func(tenant int) (bool, error) {
		code, _, err := n.Request(testbed.HTTPRequest{
			Host: "cart", Path: "/v1/cart", Headers: map[string]string{tenantHeader: fmt.Sprint(tenant)},
		})
		return code == http.StatusOK, err // the server accepts only gRPC
	}
	rig.Until(t, testbed.Timeout, "the descriptors are linked", func() bool {
		works, _ := isTranscoded(0)
		return works
	})
	checkCapacity(t, n.Agent, budget.Transcoding, countWorking(t, matches, isTranscoded))
	if _, err := call(t, n.DialAuthority("cart"), cart, tenantHeader, fmt.Sprint(matches-1)); err != nil {
		t.Errorf("a gRPC call to the last match: %v", err)
	}
}

func TestCapacityOfDiscoveredNames(t *testing.T) {
	const servicesPerWorkload, methodsPerService = 40, 100
	const methodsPerWorkload = servicesPerWorkload * methodsPerService
	n, workloads := newNode(t), tooMany(budget.Discovered, methodsPerWorkload)
	for i := range workloads {
		api := newAPI(fmt.Sprint("app", i))
		api.Service = repeat(servicesPerWorkload, func(s int) *descriptorpb.ServiceDescriptorProto {
			methods := repeat(methodsPerService, func(m int) *descriptorpb.MethodDescriptorProto {
				return newMethod(fmt.Sprint("ListOrderItems", m))
			})
			return &descriptorpb.ServiceDescriptorProto{Name: new(fmt.Sprint("Orders", s)), Method: methods}
		})
		n.addAPIServer(api.GetPackage(), api)
	}
	n.Apply()
	rig.Until(t, testbed.Timeout, "all workloads have been queried", func() bool {
		return !slices.ContainsFunc(n.Agent.Owners(), func(o agent.OwnerView) bool { return len(o.Services) == 0 && o.Reason == "" })
	})
	sidecar := n.StartSidecar(t, "delta", "prod/web")
	discovered := countWorking(t, workloads, func(i int) (bool, error) {
		service := fmt.Sprint("app", i, ".Orders", servicesPerWorkload-1)
		if _, err := call(t, n.DialAuthority(fmt.Sprint("app", i)), service); err != nil {
			return false, fmt.Errorf("a call through the Service: %w", err)
		}
		_, err := call(t, sidecar.Conn, service)
		if strings.Contains(fmt.Sprint(err), "does not list its services") {
			return false, nil
		}
		return err == nil, err
	})
	checkCapacity(t, n.Agent, budget.Discovered, discovered*methodsPerWorkload)
}
