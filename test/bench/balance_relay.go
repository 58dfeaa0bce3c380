package main

import (
	"bufio"
	"context"
	"embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/tools"
)

//go:embed testdata/relay.py testdata/relay.js testdata/Relay.java
var relaySources embed.FS

// relays has a proxyless client for each language other than Go.
var relays = map[string]struct {
	tool, file string
	command    func(tool string) []string
}{
	"python": {"grpcio", "relay.py", func(python string) []string { return []string{python} }},
	"node": {"grpc-js-xds", "relay.js", func(dir string) []string {
		return []string{"NODE_PATH=" + filepath.Join(dir, "node_modules"), "node"}
	}},
	"java": {"grpc-java-xds", "Relay.java", func(dir string) []string {
		return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", filepath.Join(dir, "*")}
	}},
}

// relayConn makes unary calls in another process. That process reads lines with a number, a path, a timeout in milliseconds
// and a hexadecimal request, and prints each number with the call's status code.
type relayConn struct {
	grpc.ClientConnInterface // nil, since there are no streams

	requests io.Writer
	last     atomic.Int64
	pending  sync.Map // a channel for the code, by number
}

func (u *setup) startRelay(language string, bootstrap []byte) (*relayConn, error) {
	relay := relays[language]
	tool, err := tools.Path(relay.tool)
	if err != nil {
		return nil, err
	}
	source, _ := relaySources.ReadFile("testdata/" + relay.file)
	if err := u.replaceFile(relay.file, string(source)); err != nil {
		return nil, err
	}
	cmd := exec.Command("/usr/bin/env", append(relay.command(tool), filepath.Join(u.dir, relay.file), cartTarget)...)
	cmd.Env = append(os.Environ(), "GRPC_XDS_BOOTSTRAP_CONFIG="+string(bootstrap))
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c := &relayConn{}
	if c.requests, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	responses, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := u.host.Do(cmd.Start); err != nil {
		return nil, err
	}
	u.onStop(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	go c.read(responses)
	return c, nil
}

func (c *relayConn) read(responses io.Reader) {
	for lines := bufio.NewScanner(responses); lines.Scan(); {
		var number int64
		var code codes.Code
		if _, err := fmt.Sscan(lines.Text(), &number, &code); err != nil {
			continue
		}
		if result, ok := c.pending.LoadAndDelete(number); ok {
			result.(chan codes.Code) <- code
		}
	}
}

func (c *relayConn) Invoke(ctx context.Context, method string, request, _ any, _ ...grpc.CallOption) error {
	raw, err := proto.Marshal(request.(proto.Message))
	if err != nil {
		return err
	}
	number, result := c.last.Add(1), make(chan codes.Code, 1)
	c.pending.Store(number, result)
	deadline, _ := ctx.Deadline()
	if _, err := fmt.Fprintf(c.requests, "%d %s %d %x\n", number, method, time.Until(deadline).Milliseconds(), raw); err != nil {
		return err
	}
	select {
	case code := <-result:
		return status.Error(code, "relayed")
	case <-ctx.Done():
		return ctx.Err()
	}
}
