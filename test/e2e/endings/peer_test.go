//go:build integration

package endings_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

type library string

const (
	grpcGo   library = "grpc-go"
	grpcJava library = "grpc-java"
	grpcio   library = "grpcio"
	grpcJS   library = "grpc-js"
)

var libraries = []library{grpcGo, grpcJava, grpcio, grpcJS}

const (
	serviceName = "endings.Test"
	methodPath  = "/" + serviceName + "/Call"
)

// A peer is a program with one gRPC library. Message number N has the byte N%251 throughout.
//
// With the arguments "server PORT AGE_MS", it serves methodPath, and limits the age of its connections unless that is 0.
// It prints "server ready", and reads the commands "stop" (gracefully) and "abort". Each call has the header
//
//	plan: ID RESPONSES SIZE AWAITED THEN
//
// The server prints "ID started". If AWAITED is not -1, it pauses, and then reads the requests, which must be as many.
// It sends the responses, and THEN does "finish", "fail" (with ABORTED), "reset" (only grpcio) or "hold". If a call that it
// holds ends, it prints "ID canceled".
//
// With the argument "client", it reads these commands:
//
//	ID call TARGET DEADLINE_MS REQUESTS HALF_CLOSES PLAN...   on a new channel; requests also have the plan's SIZE
//	ID read                                                   until then, the client reads no response
//	ID cancel
//
// It prints "ID all" when it has the plan's responses, and at last "ID end CODE RESPONSES", with -1 if one was wrong.
type peer struct {
	cmd    *exec.Cmd
	input  io.Writer
	log    *testbed.Output
	exited chan struct{}

	// mu guards lines, which has a channel for each pair of first words.
	mu    sync.Mutex
	lines map[string]chan string
}

// program returns the arguments of env(1) that run a library's peer.
func (w *world) program(l library) []string {
	if w.programs[l] != nil {
		return w.programs[l]
	}
	switch l {
	case grpcGo:
		self, err := os.Executable()
		if err != nil {
			w.t.Fatal(err)
		}
		w.programs[l] = []string{goPeerEnv + "=1", self}
	case grpcJava:
		dir, jars := w.t.TempDir(), filepath.Join(harness.Tool(w.t, tools.GrpcJava), "*")
		if out, err := exec.Command("javac", "-cp", jars, "-d", dir, "testdata/Peer.java").CombinedOutput(); err != nil {
			w.t.Fatalf("javac: %v\n%s", err, out)
		}
		w.programs[l] = []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", dir + ":" + jars, "Peer"}
	case grpcio:
		w.programs[l] = []string{harness.Tool(w.t, tools.Grpcio), "testdata/peer.py"}
	case grpcJS:
		w.programs[l] = []string{"NODE_PATH=" + filepath.Join(harness.Tool(w.t, tools.GrpcJS), "node_modules"), "node", "testdata/peer.js"}
	}
	return w.programs[l]
}

// startPeer starts a peer that stops with t.
func (w *world) startPeer(t *testing.T, l library, pod *testbed.TLSPod, args ...string) *peer {
	p := &peer{log: &testbed.Output{}, exited: make(chan struct{}), lines: map[string]chan string{}}
	p.cmd = exec.Command("/usr/bin/env", append(w.program(l), args...)...)
	p.cmd.Env = append(os.Environ(), "http_proxy=", "https_proxy=", "HTTP_PROXY=", "HTTPS_PROXY=")
	p.cmd.Stderr = p.log
	input, err := p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.input = input
	output, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := pod.Network.Start(p.cmd); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.exited)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			words := append(strings.SplitN(lines.Text(), " ", 3), "", "")
			select {
			case p.channel(words[0], words[1]) <- words[2]:
			default: // only the first of its kind counts
			}
		}
		_ = p.cmd.Wait()
	}()
	t.Cleanup(p.kill)
	return p
}

func (p *peer) kill() {
	_ = p.cmd.Process.Kill()
	<-p.exited
}

func (p *peer) channel(id, event string) chan string {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := id + " " + event
	if p.lines[key] == nil {
		p.lines[key] = make(chan string, 1)
	}
	return p.lines[key]
}

func (p *peer) send(words ...any) { _, _ = fmt.Fprintln(p.input, words...) }

// patience is how long a peer may take for one step.
const patience = 20 * time.Second

// await returns the rest of the line that starts with id and event.
func (p *peer) await(id, event string) (string, error) {
	select {
	case rest := <-p.channel(id, event):
		return rest, nil
	case <-time.After(patience):
		log := p.log.String()
		return "", fmt.Errorf("no %q for %s after %v; the peer's log ends with:\n%s", event, id, patience, log[max(len(log)-1500, 0):])
	}
}

type clientKey struct {
	library
	pod *testbed.TLSPod
}

// client returns a library's client in a pod. It serves all histories.
func (w *world) client(l library, pod *testbed.TLSPod) *peer {
	key := clientKey{l, pod}
	if w.clients[key] == nil {
		w.clients[key] = w.startPeer(w.t, l, pod, "client")
	}
	return w.clients[key]
}
