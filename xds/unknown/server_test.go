package unknown_test

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unique"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake is a Knowledge with fixed results.
type fake struct {
	mu        sync.Mutex
	answer    resources.Answer
	changed   chan struct{}
	names     []string
	named     resources.Resolution
	providers map[string][]*nodecache.Owner
}

func newFake(owners ...*nodecache.Owner) *fake {
	f := &fake{changed: make(chan struct{})}
	f.answer = resources.Answer{Suspects: owners, Changed: f.changed}
	return f
}

var users = nodecache.Name{Namespace: "prod", Name: "users"}

func named(n resources.Resolution) *fake { return &fake{named: n} }

func (f *fake) Resolve(string, string, string) resources.Resolution {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.named
	n.Answer = f.answer
	return n
}

func (f *fake) Lookup(string, string) resources.Answer { panic("not called") }

func (f *fake) change(a resources.Answer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.changed
	f.changed = make(chan struct{})
	a.Changed = f.changed
	f.answer = a
	close(old)
}

func (f *fake) Names(string) []string { return f.names }

func (f *fake) Providers(_, service string) []*nodecache.Owner { return f.providers[service] }

func serve(t *testing.T, k unknown.Knowledge, o unknown.Options, authority string) *grpc.ClientConn {
	t.Helper()
	path := filepath.Join(t.TempDir(), "unknown.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	s := unknown.New(k, o)
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	conn, err := grpc.NewClient("unix://"+path, grpc.WithAuthority(authority), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		conn.Close()
		s.Stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return conn
}

func caller(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return metadata.AppendToOutgoingContext(ctx, unknown.NodeHeader, "prod/caller")
}

func suspect(k nodecache.Knowledge, name, reason string, next time.Time) *nodecache.Owner {
	return &nodecache.Owner{Key: nodecache.OwnerKey{UID: name}, Name: "ReplicaSet/" + name, Knowledge: k, Reason: reason, NextTry: next}
}

func TestUnpublishedWorkloadIsNotUnimplemented(t *testing.T) {
	collecting := []*nodecache.Owner{suspect(nodecache.Collecting, "c", "", time.Time{})}
	for text, c := range map[string]struct {
		unpublished resources.Answer
		want        codes.Code
	}{
		"ReplicaSet/c is in progress": {resources.Answer{Suspects: collecting}, codes.Unavailable},
		"pkg.S was found":             {resources.Answer{Served: true}, codes.Unavailable},
		"unknown service pkg.S":       {resources.Answer{}, codes.Unimplemented},
	} {
		f := newFake()
		conn := serve(t, f, unknown.Options{Refresh: func() { f.change(c.unpublished) }, Patience: time.Millisecond}, "127.0.0.1:15001")
		st := status.Convert(conn.Invoke(caller(t), "/pkg.S/Do", &emptypb.Empty{}, &emptypb.Empty{}))
		if st.Code() != c.want || !strings.Contains(st.Message(), text) {
			t.Errorf("%v, want %v %q", st, c.want, text)
		}
	}
}

func TestAnswerFollowsWhatIsKnown(t *testing.T) {
	next := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	failed := suspect(nodecache.Failed, "f", "connection refused", next)
	for _, c := range []struct {
		name      string
		authority string
		path      string
		know      *fake
		unsynced  bool
		anonymous bool
		want      codes.Code
		text      string
	}{
		{name: "served by now", know: &fake{answer: resources.Answer{Served: true}}, want: codes.Unavailable, text: "pkg.S was found, but the sidecar has not received its configuration yet"},
		{name: "nobody has it", know: newFake(), want: codes.Unimplemented, text: "unknown service pkg.S in namespace prod"},
		{name: "failed", know: newFake(failed), want: codes.Unavailable, text: "discovery of ReplicaSet/f failed: connection refused; next attempt at 2030-01-02T03:04:05Z"},
		{name: "unknown stays so", know: newFake(failed, suspect(nodecache.Unknown, "u", "", time.Time{})), want: codes.Unavailable, text: "discovery of ReplicaSet/u has not started yet (and 1 more revisions)"},
		{name: "collecting stays so", know: newFake(suspect(nodecache.Collecting, "c", "", time.Time{})), want: codes.Unavailable, text: "discovery of ReplicaSet/c is in progress"},
		{name: "not synced", know: newFake(), unsynced: true, want: codes.Unavailable, text: "has not synced with the cluster"},
		{name: "infrastructure", path: "/grpc.health.v1.Health/Check", know: newFake(failed), want: codes.Unimplemented, text: "unknown service grpc.health.v1.Health"},
		{name: "other reflection method", path: "/grpc.reflection.v1.ServerReflection/Other", know: newFake(), want: codes.Unimplemented, text: "unknown service"},
		{name: "names nothing", authority: "users.prod:50051", know: named(resources.Resolution{Reason: "no Service has the name"}), want: codes.Unavailable, text: `authority "users.prod:50051": no Service has the name`},
		{name: "nobody there", authority: "users.prod:50051", know: named(resources.Resolution{Service: users, Port: 80, Refused: true}), want: codes.Unimplemented, text: "unknown service pkg.S: port 80 of Service prod/users does not serve it"},
		{name: "other namespace", authority: "users.shop", know: named(resources.Resolution{Service: users, Port: 80}), want: codes.Unavailable, text: "requires on-demand clusters"},
		{name: "other form", authority: "10.0.0.1:80", know: named(resources.Resolution{Service: users, Port: 80, Alias: "users.prod:80", Known: true}), want: codes.Unavailable, text: "use users.prod:80 instead"},
		{name: "no word of the port", authority: "users", know: named(resources.Resolution{Service: users, Port: 80, Alias: "users.prod:80", Silent: "nothing says so"}), want: codes.Unavailable, text: "nothing says so"},
		{name: "Service without endpoints", authority: "users", know: named(resources.Resolution{Service: users, Port: 80, Alias: "users.prod:80"}), want: codes.Unavailable, text: "no endpoint of port 80 of Service prod/users is ready"},
		{name: "Service by now", authority: "users", know: named(resources.Resolution{Service: users, Port: 80, Alias: "users.prod:80", Known: true}), want: codes.Unavailable, text: "port 80 of Service prod/users was found, but the sidecar has not received its configuration yet"},
		{name: "pods of the Service are asked", authority: "users", know: named(resources.Resolution{Service: users, Port: 80, Alias: "users.prod:80", Pending: []nodecache.OwnerKey{{UID: "u"}}}), want: codes.Unavailable, text: "discovery is in progress"},
		{name: "loopback in other words", authority: "LOCALHOST.:1", know: newFake(), want: codes.Unimplemented, text: "unknown service pkg.S"},
		{name: "path too long", path: "/a/pkg.S/Do", know: newFake(), want: codes.Unimplemented, text: "malformed"},
		{name: "path with odd letters", path: "/pkg.S/D-o", know: newFake(), want: codes.Unimplemented, text: "malformed"},
		{name: "no header", anonymous: true, know: newFake(), want: codes.Unavailable, text: "fingerpost-node"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.authority == "" {
				c.authority = "127.0.0.1:15001"
			}
			if c.path == "" {
				c.path = "/pkg.S/Do"
			}
			conn := serve(t, c.know, unknown.Options{
				Synced: func() bool { return !c.unsynced }, Patience: 30 * time.Millisecond,
				Form: func(string, string) resources.ClusterMode { return resources.AllClusters },
			}, c.authority)
			ctx := caller(t)
			if c.anonymous {
				ctx = t.Context()
			}
			st := status.Convert(conn.Invoke(ctx, c.path, &emptypb.Empty{}, &emptypb.Empty{}))
			if st.Code() != c.want || !strings.Contains(st.Message(), c.text) {
				t.Errorf("%v, want %v %q", st, c.want, c.text)
			}
		})
	}
}

// A waiting call prioritizes the owner's discovery, and gets its response as soon as discovery finishes.
func TestWaitingCallIsAnsweredAtChange(t *testing.T) {
	for want, then := range map[string]resources.Answer{
		"pkg.S was found":       {Served: true},
		"unknown service pkg.S": {},
		"no route to host":      {Suspects: []*nodecache.Owner{suspect(nodecache.Failed, "f", "no route to host", time.Time{})}},
	} {
		k := newFake(suspect(nodecache.Unknown, "u", "", time.Time{}), suspect(nodecache.Failed, "f", "", time.Time{}))
		hurried := make(chan []nodecache.OwnerKey, 1)
		conn := serve(t, k, unknown.Options{Patience: time.Hour, Hurry: func(keys []nodecache.OwnerKey) { hurried <- keys }}, "localhost")
		result := make(chan error, 1)
		ctx := caller(t)
		go func() { result <- conn.Invoke(ctx, "/pkg.S/Do", &emptypb.Empty{}, &emptypb.Empty{}) }()
		if keys := <-hurried; !slices.Equal(keys, []nodecache.OwnerKey{{UID: "u"}}) {
			t.Errorf("hurried %v, want u alone", keys)
		}
		k.change(resources.Answer{Suspects: []*nodecache.Owner{suspect(nodecache.Collecting, "u", "", time.Time{})}})
		k.change(then)
		if err := <-result; !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestCallBeyondMaxWaitingDoesNotWait(t *testing.T) {
	k := newFake(suspect(nodecache.Unknown, "u", "", time.Time{}))
	hurried := make(chan []nodecache.OwnerKey, 2)
	conn := serve(t, k, unknown.Options{Patience: time.Hour, MaxWaiting: 1, Hurry: func(keys []nodecache.OwnerKey) { hurried <- keys }}, "localhost")
	ctx := caller(t)
	results := make(chan error, 2)
	for range 2 {
		go func() { results <- conn.Invoke(ctx, "/pkg.S/Do", &emptypb.Empty{}, &emptypb.Empty{}) }()
	}
	if err := <-results; status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "ReplicaSet/u") {
		t.Errorf("%v, want UNAVAILABLE at once", err)
	}
	k.change(resources.Answer{})
	if err := <-results; status.Code(err) != codes.Unimplemented {
		t.Errorf("%v, want the other one to have waited", err)
	}
}

func TestWaitingEndsWithTheCall(t *testing.T) {
	conn := serve(t, newFake(suspect(nodecache.Unknown, "u", "", time.Time{})), unknown.Options{Patience: time.Hour}, "localhost")
	ctx, cancel := context.WithTimeout(caller(t), 50*time.Millisecond)
	defer cancel()
	if err := conn.Invoke(ctx, "/pkg.S/Do", &emptypb.Empty{}, &emptypb.Empty{}); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("%v, want DEADLINE_EXCEEDED", err)
	}
	conn = serve(t, newFake(), unknown.Options{}, "localhost")
	s, err := conn.NewStream(caller(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/pkg.S/Do")
	for err == nil {
		err = s.SendMsg(wrapperspb.Bytes(make([]byte, 64<<10)))
	}
	if err := s.RecvMsg(&emptypb.Empty{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("%v, want UNIMPLEMENTED", err)
	}
}

// The node id in the header is used only if no pod is authenticated.
func TestAuthenticatedPodCountsInsteadOfTheHeader(t *testing.T) {
	for name, test := range map[string]struct {
		pod  string
		err  error
		want string
	}{
		"proved":   {"test/b", nil, "unknown service pkg.S in namespace test"},
		"unproved": {"", nil, "unknown service pkg.S in namespace prod"},
		"refused":  {"", status.Error(codes.Unauthenticated, "no link"), "no link"},
	} {
		conn := serve(t, newFake(), unknown.Options{Caller: func(context.Context) (string, error) { return test.pod, test.err }}, "localhost")
		err := conn.Invoke(caller(t), "/pkg.S/Do", &emptypb.Empty{}, &emptypb.Empty{})
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
	}
}

func fileOf(name, pkg string, deps []string, services ...string) unique.Handle[string] {
	fd := &descriptorpb.FileDescriptorProto{Name: proto.String(name), Package: proto.String(pkg), Dependency: deps}
	for _, s := range services {
		fd.Service = append(fd.Service, &descriptorpb.ServiceDescriptorProto{
			Name: proto.String(s), Method: []*descriptorpb.MethodDescriptorProto{{Name: proto.String("Do")}},
		})
	}
	fd.MessageType = []*descriptorpb.DescriptorProto{{Name: proto.String("M" + pkg), NestedType: []*descriptorpb.DescriptorProto{{Name: proto.String("In")}}}}
	b, err := proto.Marshal(fd)
	if err != nil {
		panic(err)
	}
	return unique.Make(string(b))
}

func program(hash string, files ...unique.Handle[string]) []*nodecache.Owner {
	return []*nodecache.Owner{{Info: &nodecache.Info{Ports: []nodecache.PortInfo{{Port: 1, Hash: hash, Files: files}}}}}
}

// Two workloads may have different files with the same name, and each is described by its own. A file that is imported
// several times is sent once.
func TestReflectionAnswersFromTheCallersView(t *testing.T) {
	deep := []unique.Handle[string]{fileOf("a.proto", "a", []string{"l0.proto", "r0.proto", "gone.proto"}, "A")}
	for i := range 30 {
		next := []string{fmt.Sprintf("l%d.proto", i+1), fmt.Sprintf("r%d.proto", i+1)}
		deep = append(deep, fileOf(fmt.Sprintf("l%d.proto", i), "deep", next), fileOf(fmt.Sprintf("r%d.proto", i), "deep", next))
	}
	large := program("3")
	large[0].Name, large[0].Info.Ports[0].Omitted = "ReplicaSet/large", nodecache.OmittedByPort
	k := &fake{names: []string{"a.A", "b.B", "c.C", "d.D"}, providers: map[string][]*nodecache.Owner{
		"a.A": program("1", append(deep, fileOf("common.proto", "va", nil), unique.Make("\xff not a file"))...),
		"b.B": program("2", fileOf("b.proto", "b", []string{"common.proto"}, "B"), fileOf("common.proto", "vb", nil)),
		"c.C": {{}}, // declared: no descriptor
		"d.D": large,
	}}
	conn := serve(t, k, unknown.Options{}, "127.0.0.1:15001")
	stream, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(caller(t))
	if err != nil {
		t.Fatal(err)
	}
	ask := func(req *reflectionv1.ServerReflectionRequest) *reflectionv1.ServerReflectionResponse {
		t.Helper()
		if err := stream.Send(req); err != nil {
			t.Fatal(err)
		}
		resp, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	names := func(resp *reflectionv1.ServerReflectionResponse) (out []string) {
		for _, b := range resp.GetFileDescriptorResponse().GetFileDescriptorProto() {
			var fd descriptorpb.FileDescriptorProto
			if err := proto.Unmarshal(b, &fd); err != nil {
				t.Fatal(err)
			}
			out = append(out, fd.GetPackage()+":"+fd.GetName())
		}
		return out
	}
	symbol := func(s string) *reflectionv1.ServerReflectionResponse {
		return ask(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: s}})
	}
	file := func(s string) *reflectionv1.ServerReflectionResponse {
		return ask(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_FileByFilename{FileByFilename: s}})
	}
	list := ask(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}})
	if got := list.GetListServicesResponse().GetService(); len(got) != 4 || got[0].GetName() != "a.A" {
		t.Errorf("services %v", got)
	}
	if got := names(symbol("a.A")); len(got) != 61 || got[0] != "a:a.proto" {
		t.Errorf("%d files, %v, want each of 61 once", len(got), got)
	}
	if got := names(file("common.proto")); !slices.Equal(got, []string{"va:common.proto"}) {
		t.Errorf("%v, want that of program a", got)
	}
	for _, s := range []string{"b.B", "b.B.Do", "b.Mb", "b.Mb.In"} {
		if got := names(symbol(s)); !slices.Equal(got, []string{"b:b.proto", "vb:common.proto"}) {
			t.Errorf("%s: %v", s, got)
		}
	}
	if got := names(file("common.proto")); !slices.Equal(got, []string{"vb:common.proto"}) {
		t.Errorf("%v, want that of program b", got)
	}
	for _, resp := range []*reflectionv1.ServerReflectionResponse{symbol("c.C"), symbol("x"), symbol(""), file("x.proto")} {
		if resp.GetErrorResponse().GetErrorCode() != int32(codes.NotFound) {
			t.Errorf("%v, want NOT_FOUND", resp)
		}
	}
	want := "symbol d.D not found: the descriptors for port 1 of ReplicaSet/large are not cached: they exceed the per-port limit"
	if got := symbol("d.D").GetErrorResponse().GetErrorMessage(); got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if resp := ask(&reflectionv1.ServerReflectionRequest{}); resp.GetErrorResponse().GetErrorCode() != int32(codes.Unimplemented) {
		t.Errorf("%v, want UNIMPLEMENTED", resp)
	}
	// v1alpha uses the same messages as v1.
	alpha, err := conn.NewStream(caller(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo")
	if err != nil {
		t.Fatal(err)
	}
	if err := alpha.SendMsg(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}}); err != nil {
		t.Fatal(err)
	}
	var resp reflectionv1.ServerReflectionResponse
	if err := alpha.RecvMsg(&resp); err != nil || len(resp.GetListServicesResponse().GetService()) != 4 {
		t.Errorf("v1alpha: %v, %v", &resp, err)
	}
}
