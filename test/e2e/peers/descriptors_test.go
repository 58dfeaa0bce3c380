//go:build integration

package peers_test

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// verboseServer is a server with large descriptors. Its reflection describes each service by a
// file of size bytes, which no other server has.
type verboseServer struct {
	reflectionv1.UnimplementedServerReflectionServer
	services []string
	size     int
}

func (v *verboseServer) ServerReflectionInfo(st reflectionv1.ServerReflection_ServerReflectionInfoServer) error {
	for {
		req, err := st.Recv()
		if err != nil {
			return err
		}
		resp := &reflectionv1.ServerReflectionResponse{}
		if symbol := req.GetFileContainingSymbol(); symbol != "" {
			pkg, name, _ := strings.Cut(symbol, ".")
			raw, err := proto.Marshal(&descriptorpb.FileDescriptorProto{
				Name: proto.String(symbol + ".proto"), Package: proto.String(pkg),
				Service: []*descriptorpb.ServiceDescriptorProto{{Name: proto.String(name)}},
				SourceCodeInfo: &descriptorpb.SourceCodeInfo{Location: []*descriptorpb.SourceCodeInfo_Location{{
					LeadingComments: proto.String(strings.Repeat("c", v.size)),
				}}},
			})
			if err != nil {
				return err
			}
			resp.MessageResponse = &reflectionv1.ServerReflectionResponse_FileDescriptorResponse{
				FileDescriptorResponse: &reflectionv1.FileDescriptorResponse{FileDescriptorProto: [][]byte{raw}},
			}
		} else {
			list := &reflectionv1.ListServiceResponse{}
			for _, name := range v.services {
				list.Service = append(list.Service, &reflectionv1.ServiceResponse{Name: name})
			}
			resp.MessageResponse = &reflectionv1.ServerReflectionResponse_ListServicesResponse{ListServicesResponse: list}
		}
		if err := st.Send(resp); err != nil {
			return err
		}
	}
}

// ServeLargeDescriptors starts a verboseServer and adds its pod to the manifest.
func ServeLargeDescriptors(w *testbed.Manifest, namespace string, services, size int) (names []string) {
	w.T.Helper()
	for i := range services {
		names = append(names, fmt.Sprintf("%s.S%d", namespace, i))
	}
	l, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		w.T.Fatal(err)
	}
	s := grpc.NewServer()
	reflectionv1.RegisterServerReflectionServer(s, &verboseServer{services: names, size: size})
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(l) })
	w.T.Cleanup(func() { s.Stop(); serving.Wait() })
	at := l.Addr().(*net.TCPAddr)
	w.Add(testbed.NewPod(namespace+"-1-a", at.IP.String(), at.Port)).Namespace = namespace
	return names
}

// Describe queries the agent by reflection for a service's file, as a pod in the namespace would.
func Describe(a *testbed.Agent, namespace, service string) *reflectionv1.ServerReflectionResponse {
	a.T.Helper()
	conn := testbed.Dial(a.T, "unix://"+filepath.Join(filepath.Dir(a.ADSSocket), "unknown.sock"), grpc.WithAuthority("127.0.0.1:15001"))
	st, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(
		metadata.AppendToOutgoingContext(a.T.Context(), unknown.NodeHeader, namespace+"/caller"))
	if err != nil {
		a.T.Fatal(err)
	}
	err = st.Send(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: service}})
	if err != nil && err != io.EOF {
		a.T.Fatal(err)
	}
	resp, err := st.Recv()
	if err != nil {
		a.T.Fatal(err)
	}
	return resp
}

// Ten pods with 28 MB of descriptors each take less than half of the agent's memory limit of
// 512 MiB, also after a restart. All services are served, and a small service of another
// namespace keeps its descriptors.
func TestLargeDescriptorsDoNotFillTheAgent(t *testing.T) {
	fixture.WithoutRaceDetector(t)
	const limit = 256 << 10 // kB
	for name, files := range map[string]struct{ services, size int }{
		"files of one MB":                    {28, 1e6},
		"files just below the limit of gRPC": {7, 4e6},
		"as much as the agent keeps at most": {1, 4e6},
	} {
		t.Run(name, func(t *testing.T) {
			w, s := testbed.NewManifest(t), testbed.NewNode(t)
			var want []string
			for i := range 10 {
				want = append(want, ServeLargeDescriptors(w, fmt.Sprint("large", i), files.services, files.size)...)
			}
			want = append(want, ServeLargeDescriptors(w, "small", 1, 1000)...)
			slices.Sort(want)
			w.Write()
			state := t.TempDir()
			for _, start := range []string{"first", "from its checkpoint"} {
				a := s.StartAgent(t, "--source", w.Source(), "--state-dir", state, "--http-address", "127.0.0.1:0").WaitReady()
				rig.Eventually(t, testbed.Timeout, func() error {
					var got []string
					for _, v := range a.Services() {
						got = append(got, v.Name)
					}
					slices.Sort(got)
					if !slices.Equal(got, want) {
						return fmt.Errorf("%d services are served, want %d; owners %+v", len(got), len(want), a.Owners())
					}
					return nil
				})
				now, peak := testbed.MemoryOf(t, a.Process.Process.Pid)
				t.Logf("start %s: resident %d MiB, at most %d MiB; %s", start, now>>10, peak>>10, a.Part("descriptors"))
				if peak > limit {
					t.Errorf("start %s: %d MiB were resident", start, peak>>10)
				}
				if resp := Describe(a, "small", "small.S0"); len(resp.GetFileDescriptorResponse().GetFileDescriptorProto()) != 1 {
					t.Errorf("start %s: the small service is described by %v", start, resp)
				}
				// The agent does not keep large descriptors. It asks the pod for them, up to
				// gRPC's limit for a message.
				large := Describe(a, "large9", "large9.S0")
				if n := len(large.GetFileDescriptorResponse().GetFileDescriptorProto()); n != 1 {
					t.Errorf("start %s: a large service is described by %v", start, large.GetErrorResponse())
				}
				if part := a.Part("descriptors"); !strings.Contains(part, "of 32.0 MiB cached") {
					t.Errorf("start %s: the part descriptors is %q", start, part)
				}
				if kept, err := strconv.ParseFloat(a.Metric("fingerpost_descriptors_bytes"), 64); err != nil || kept < 1000 || kept > 32<<20 {
					t.Errorf("start %s: %.0f bytes are kept, %v", start, kept, err)
				}
				a.Stop()
			}
		})
	}
}
