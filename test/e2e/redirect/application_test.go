//go:build integration

package redirect_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// applicationEnv makes the test binary run as an application in a pod. Its value is the path
// of a file with an applicationTask.
const applicationEnv = "FINGERPOST_E2E_APPLICATION"

// applicationTask tells an application to call a gRPC service once at each target, on a new
// connection each time. Workers is the number of concurrent calls.
type applicationTask struct {
	Service string
	Targets []string
	Workers int
	Chat    bool // also open a stream, and exchange three messages on it
	// ResolvConf is a file that replaces /etc/resolv.conf. Empty: the machine's file is used.
	ResolvConf string
}

// mappedPrefix marks a target that is dialled from an IPv6 socket by its IPv4-mapped address,
// as a JVM does. grpc-go itself would use an IPv4 socket.
const mappedPrefix = "mapped:"

// callResult is the result of the calls to one target.
type callResult struct {
	AnsweredBy    string   // the name of the pod
	StreamAnswers []string // the messages of the pod on the stream
	Peer          string   // the peer's address, as the application sees it
	Err           string
}

// runApplication runs the task in a process of the pod. The results are in the order of the
// targets.
func runApplication(c *testbed.Caller, e applicationTask) []callResult {
	c.T.Helper()
	text, err := json.Marshal(e)
	if err != nil {
		c.T.Fatal(err)
	}
	cgroup, err := os.Open(c.Cgroup)
	if err != nil {
		c.T.Fatal(err)
	}
	defer cgroup.Close()
	var out, errs bytes.Buffer
	// A task may be larger than an environment variable can be.
	file := filepath.Join(c.T.TempDir(), "task")
	if err := os.WriteFile(file, text, 0o644); err != nil {
		c.T.Fatal(err)
	}
	cmd := exec.CommandContext(c.T.Context(), os.Args[0]) // exits by itself: each call has a deadline
	cmd.Env = []string{applicationEnv + "=" + file}       // without proxy variables
	cmd.Stdout, cmd.Stderr = &out, &errs
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS, UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	if err := c.Network.Start(cmd); err != nil {
		c.T.Fatal(err)
	}
	var all []callResult
	if err := cmd.Wait(); err != nil {
		c.T.Fatalf("the application in %s: %v\n%s", c.ID, err, errs.String())
	}
	if err := json.Unmarshal(out.Bytes(), &all); err != nil || len(all) != len(e.Targets) {
		c.T.Fatalf("the application in %s printed %q: %v", c.ID, out.String(), err)
	}
	return all
}

// applicationMain is the main function of the application.
func applicationMain(file string) {
	if err := runTask(file); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runTask(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var e applicationTask
	if err := json.Unmarshal(text, &e); err != nil {
		return err
	}
	if e.ResolvConf != "" {
		// This process has its own mount namespace.
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return err
		}
		if err := unix.Mount(e.ResolvConf, "/etc/resolv.conf", "", unix.MS_BIND, ""); err != nil {
			return err
		}
	}
	all := make([]callResult, len(e.Targets))
	next := make(chan int)
	var workers sync.WaitGroup
	for range e.Workers {
		workers.Go(func() {
			for i := range next {
				if err := e.call(e.Targets[i], &all[i]); err != nil {
					all[i].Err = err.Error()
				}
			}
		})
	}
	for i := range all {
		next <- i
	}
	close(next)
	workers.Wait()
	return json.NewEncoder(os.Stdout).Encode(all)
}

func (e *applicationTask) call(target string, a *callResult) error {
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if addr, ok := strings.CutPrefix(target, mappedPrefix); ok {
		target = "passthrough:///" + addr
		options = append(options, grpc.WithContextDialer(dialMapped))
	}
	conn, err := grpc.NewClient(target, options...)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), testbed.Timeout)
	defer cancel()
	var p peer.Peer
	if a.AnsweredBy, err = demo.Say(ctx, conn, e.Service, grpc.Peer(&p)); err != nil {
		return err
	}
	a.Peer = p.Addr.String()
	if !e.Chat {
		return nil
	}
	stream, err := demo.Chat(ctx, conn, e.Service)
	if err != nil {
		return err
	}
	for i := range 3 {
		said, err := stream.Ask(fmt.Sprint(i))
		if err != nil {
			return err
		}
		a.StreamAnswers = append(a.StreamAnswers, said)
	}
	return nil
}

func dialMapped(_ context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), addr)
	defer f.Close()
	if err := unix.Connect(fd, &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}); err != nil {
		return nil, err
	}
	return net.FileConn(f)
}
