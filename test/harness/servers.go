package harness

import (
	_ "embed"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

//go:embed golden.txtpb
var golden string

// Golden returns the descriptor set that the servers of all languages serve, with its imports. Its services are golden.admin.v1.Admin, golden.v1.Cart
// and golden.v1.Stock.
func Golden(t testing.TB) *descriptorpb.FileDescriptorSet {
	t.Helper()
	set := &descriptorpb.FileDescriptorSet{}
	if err := prototext.Unmarshal([]byte(golden), set); err != nil {
		t.Fatal(err)
	}
	for _, fd := range []protoreflect.FileDescriptor{timestamppb.File_google_protobuf_timestamp_proto, wrapperspb.File_google_protobuf_wrappers_proto} {
		set.File = append(set.File, protodesc.ToFileDescriptorProto(fd))
	}
	return set
}

// Server identifies a third-party gRPC server implementation.
type Server string

// The available servers. All except EchoBasic expose the [Golden] descriptors through reflection and respond to unary
// methods with their name as a StringValue. Tonic serves only Get and Watch of golden.v1.Cart. EchoBasic has its own
// services and listens on all of the host's addresses.
const (
	EchoBasic    Server = "echo-basic"
	Grpcio       Server = tools.Grpcio
	GrpcJS       Server = tools.GrpcJS
	GrpcJava     Server = tools.GrpcJava
	Tonic        Server = tools.Tonic
	TonicV1Alpha Server = "tonic-v1alpha"
)

// startTimeout allows for the JVM, which compiles its server from source and is slow on a busy machine.
const startTimeout = 2 * time.Minute

// StartServer starts a server, which is stopped when the test ends, and returns its address. All servers except
// EchoBasic listen on ip. Grpcio, GrpcJS and GrpcJava can run without reflection.
func StartServer(t testing.TB, kind Server, ip string, reflection bool) netip.AddrPort {
	t.Helper()
	name, _ := strings.CutSuffix(string(kind), "-v1alpha")
	tool, dir := Tool(t, name), t.TempDir()
	set, addr := filepath.Join(dir, "golden.binpb"), ip+":0"
	raw, err := proto.Marshal(Golden(t))
	if err == nil {
		err = os.WriteFile(set, raw, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	var command []string
	switch kind {
	case EchoBasic:
		command = []string{"GRPC_ECHO_SERVER=1", "HTTP_PORT=0", tool}
	case Grpcio:
		command = []string{tool, source(t, name, "server.py"), set, addr}
	case GrpcJS:
		command = []string{"NODE_PATH=" + filepath.Join(tool, "node_modules"), "node", source(t, name, "server.js"), set, addr}
	case GrpcJava:
		command = []string{"java", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(tool, "*"), source(t, name, "Server.java"), set, addr}
	case Tonic:
		command = []string{tool, set, addr, "v1"}
	case TonicV1Alpha:
		command = []string{tool, set, addr, "v1alpha"}
	}
	if !reflection {
		command = append(command, "without")
	}
	p, err := rig.Start(dir, string(kind), "/usr/bin/env", command...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	var at netip.AddrPort
	rig.Eventually(t, startTimeout, func() error {
		if err := p.Exited(); err != nil {
			return fmt.Errorf("%w: %w", rig.ErrGiveUp, err)
		}
		at, err = listening(p.Tail())
		return err
	})
	if at.Addr().IsUnspecified() {
		at = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), at.Port())
	}
	return at
}

// listening returns the address on which a server listens, from its log.
func listening(log string) (netip.AddrPort, error) {
	for line := range strings.Lines(log) {
		_, rest, ok := strings.Cut(strings.TrimSpace(line), "listening ")
		if !ok {
			continue
		}
		if at, err := netip.ParseAddrPort(strings.TrimPrefix(rest, "at ")); err == nil {
			return at, nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("no listen address in the log:\n%s", log)
}

// source returns the path of a file below tools/pins of the repository.
func source(t testing.TB, module, file string) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		path := filepath.Join(dir, "tools", "pins", module, file)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	t.Fatalf("tools/pins/%s/%s not found in any parent directory", module, file)
	return ""
}
