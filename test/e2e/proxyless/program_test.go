//go:build integration

package proxyless_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// programs lists one proxyless client per gRPC implementation. They read commands from standard input; see
// tools/pins/grpcio/client.py.
var programs = []struct {
	name    string
	command func(t *testing.T) []string
}{
	{"grpc-go", func(*testing.T) []string { return []string{goProgramEnv + "=1", os.Args[0]} }},
	{"grpcio", func(t *testing.T) []string {
		return []string{harness.Tool(t, "grpcio"), "../../../tools/pins/grpcio/client.py"}
	}},
	{"grpc-js", func(t *testing.T) []string {
		return []string{"NODE_PATH=" + filepath.Join(harness.Tool(t, "grpc-js-xds"), "node_modules"), "node", "../../../tools/pins/grpc-js-xds/client.js"}
	}},
	{"grpc-java", func(t *testing.T) []string {
		jars := filepath.Join(harness.Tool(t, "grpc-java-xds"), "*")
		return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", jars, "../../../tools/pins/grpc-java-xds/Client.java"}
	}},
}

// goProgramEnv makes the test binary run as the grpc-go client. It needs a separate process, because grpc-go reads its
// bootstrap at startup.
const goProgramEnv = "FINGERPOST_E2E_GRPC_GO"

// runGoClient runs the grpc-go client, which reads commands from standard input.
func runGoClient(string) {
	p := goClient{conns: map[string]*grpc.ClientConn{}}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		value, err := p.do(strings.Fields(lines.Text()))
		if err != nil {
			s := status.Convert(err)
			fmt.Println(code.Code(s.Code()), strings.Join(strings.Fields(s.Message()), " "))
			continue
		}
		fmt.Println("ok", value)
	}
}

type goClient struct {
	conns  map[string]*grpc.ClientConn
	stream *demo.Stream
}

func (p *goClient) do(args []string) (string, error) {
	switch args[0] {
	case "ready":
		return "", nil
	case "ask":
		return p.stream.Ask(args[1])
	}
	target, path := args[1], args[2]
	conn := p.conns[target]
	if conn == nil {
		var err error
		conn, err = grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()), testbed.RestartStuckCalls())
		if err != nil {
			return "", err
		}
		p.conns[target] = conn
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var out wrapperspb.StringValue
	switch args[0] {
	case "open":
		service, _, _ := strings.Cut(path[1:], "/")
		var err error
		p.stream, err = demo.Chat(context.Background(), conn, service)
		return "", err
	case "watch":
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, path)
		if err == nil {
			err = stream.SendMsg(wrapperspb.String(""))
		}
		if err == nil {
			err = stream.RecvMsg(&out)
		}
		return out.Value, err
	default:
		for _, header := range args[3:] {
			name, value, _ := strings.Cut(header, "=")
			ctx = metadata.AppendToOutgoingContext(ctx, name, value)
		}
		err := conn.Invoke(ctx, path, wrapperspb.String(""), &out, grpc.WaitForReady(args[0] == "probe"))
		return out.Value, err
	}
}

// grpcProgram is a running client.
type grpcProgram struct {
	name string
	log  *testbed.Output // standard error

	// mu is held from sending a command until its response is read.
	mu       sync.Mutex
	commands io.Writer
	answers  *bufio.Reader
}

// StartProgram starts a client with the bootstrap that fingerpost bootstrap prints for the node
// id.
func StartProgram(s *testbed.Node, t *testing.T, name string, command []string, id string) *grpcProgram {
	t.Helper()
	conf, errs, exit := testbed.RunCommand(t, "bootstrap", "--format", "grpc", "--ads-socket", s.ADSSocket, "--node-id", id)
	if exit != 0 || errs != "" {
		t.Fatalf("fingerpost bootstrap: exit %d, %s", exit, errs)
	}
	file := filepath.Join(t.TempDir(), "bootstrap.json")
	if err := os.WriteFile(file, []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("/usr/bin/env", command...)
	cmd.Env = append(os.Environ(), "GRPC_XDS_BOOTSTRAP="+file)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p := &grpcProgram{name: name, log: &testbed.Output{}}
	cmd.Stderr = p.log
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p.commands, p.answers = in, bufio.NewReader(out)
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, bytes.TrimSpace([]byte(p.log.String())))
		}
	})
	if _, err := p.do("ready"); err != nil { // the JVM is slow to start
		t.Fatal(err)
	}
	return p
}

// do sends one command to the client and returns its response. Errors start with the call's status code.
func (p *grpcProgram) do(format string, args ...any) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := fmt.Sprintf(format, args...)
	if _, err := fmt.Fprintln(p.commands, line); err != nil {
		return "", err
	}
	answer, err := p.answers.ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("%s has ended: %w", p.name, err)
	}
	verdict, text, _ := strings.Cut(strings.TrimSpace(answer), " ")
	if verdict != "ok" {
		return "", fmt.Errorf("%s %s (%s of %s)", verdict, text, line, p.name)
	}
	return text, nil
}

// library is a version of a gRPC library.
type library struct {
	name            string
	hasLeastRequest bool
	command         func(t *testing.T) []string // of its worker, for env(1)
}

var libraries = []library{
	{"grpc-go", true, grpcworker.Go},
	{"grpc-go-oldest", false, func(t *testing.T) []string { return []string{harness.Tool(t, "grpc-go-oldest")} }},
	{"grpc-java", true, grpcworker.Java("grpc-java-xds")},
	{"grpc-java-oldest", true, grpcworker.Java("grpc-java-xds-oldest")},
	{"grpcio", false, grpcworker.Python("grpcio")},
	{"grpcio-oldest", false, grpcworker.Python("grpcio-oldest")},
	{"grpc-js", false, grpcworker.Node("grpc-js-xds")},
	{"grpc-js-oldest", false, grpcworker.Node("grpc-js-xds-oldest")},
}
