// Package grpcworker runs ordinary gRPC clients in several languages, for the tests in test/e2e.
package grpcworker

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Worker is an ordinary program that makes calls concurrently, with one channel per target. It reads these commands:
//
//	ID unary TARGET PATH [NAME=VALUE...]   one call with these headers
//	ID watch TARGET PATH                   a stream from the server, which stays open
//	ID limited TARGET PATH LIMIT MS [NAME=VALUE...]
//
// A limited call ends after MS milliseconds, by the LIMIT deadline, config (a timeout in the service config) or cancel. The
// limit hedge is like cancel, with a second attempt after 300 ms; only grpc-js has it, and Java has no limited calls. The
// call is a stream if PATH ends with /Watch. It prints "ID CODE MESSAGES" once, with the number of messages received.
//
// Other calls print "ID CODE TEXT" for each message and each error.
// At the end of its input, the worker closes its channels and returns.
// A target is xds:///NAME, dns:///NAME:PORT or ipv4:///ADDRESS:PORT,... The last two use round robin, unless they end with
// #pick_first. The environment variable DEADLINE_MS replaces the deadline of 20 seconds, and RESOLVE_FREELY lifts the
// limit of one DNS lookup in 30 seconds.
type Worker struct {
	Name   string
	input  io.WriteCloser
	Exited chan struct{}
	Err    error // of the process, once it has exited

	// mu guards the fields below.
	mu      sync.Mutex
	lastID  int
	pending map[string]chan Response
}

// Response is a message, whose text is the name of a pod, or an error.
type Response struct {
	Code codes.Code
	Text string
}

// Start starts a worker. command is for env(1), so it can begin with variables. network may be nil.
func Start(t *testing.T, name string, command []string, network *harness.Network) *Worker {
	cmd, log := exec.Command("/usr/bin/env", command...), &testbed.Output{}
	cmd.Env = append(os.Environ(), "http_proxy=", "https_proxy=", "HTTP_PROXY=", "HTTPS_PROXY=")
	cmd.Stderr = log
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if network != nil {
		err = network.Start(cmd) // on a thread that may exit, so it cannot have Pdeathsig
	} else {
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	w := &Worker{Name: name, input: input, Exited: make(chan struct{}), pending: map[string]chan Response{}}
	go func() {
		w.deliver(output)
		w.Err = cmd.Wait()
		close(w.Exited)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-w.Exited
		if text := log.String(); t.Failed() && text != "" {
			t.Logf("log of %s:\n%s", name, text[max(len(text)-3000, 0):])
		}
	})
	return w
}

func (w *Worker) deliver(output io.Reader) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		id, rest, _ := strings.Cut(lines.Text(), " ")
		number, text, _ := strings.Cut(rest, " ")
		code, err := strconv.ParseUint(number, 10, 32)
		w.mu.Lock()
		responses := w.pending[id]
		w.mu.Unlock()
		if err == nil && responses != nil {
			responses <- Response{codes.Code(code), text}
		}
	}
}

// Send sends a command. The channel has room for all responses.
func (w *Worker) Send(command ...string) <-chan Response {
	responses := make(chan Response, 2)
	w.mu.Lock()
	w.lastID++
	id := strconv.Itoa(w.lastID)
	w.pending[id] = responses
	w.mu.Unlock()
	_, _ = fmt.Fprintln(w.input, id, strings.Join(command, " ")) // Next notices an exit
	return responses
}

// Next returns the next response. It returns false if the worker has exited.
func (w *Worker) Next(responses <-chan Response) (r Response, ok bool) {
	select {
	case r = <-responses:
		return r, true
	case <-w.Exited:
		return r, false
	}
}

// Finish ends the worker's input, and returns an error unless the worker then exits normally.
func (w *Worker) Finish() error {
	_ = w.input.Close()
	select {
	case <-w.Exited:
		return w.Err
	case <-time.After(testbed.Timeout):
		return fmt.Errorf("still running %s after it closed its channels", testbed.Timeout)
	}
}
