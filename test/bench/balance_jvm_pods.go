package main

import (
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/tools"
)

//go:embed testdata/CartServer.java
var cartServerSource string

// jvmSetup is a setup whose pods are grpc-java servers.
type jvmSetup struct {
	*setup
	classPath string
	servers   map[*cartPod]jvmServer

	// mu protects served.
	mu     sync.Mutex
	served map[string][]servedCall // by pod IP
}

type jvmServer struct {
	*process
	direct grpc.ClientConnInterface // bypasses the sidecar
}

type servedCall struct {
	at  time.Time
	cpu time.Duration
}

func (j *jvmSetup) compile(ctx context.Context) error {
	const file = "CartServer.java"
	jars, err := tools.Path(tools.GrpcJava)
	if err != nil {
		return err
	}
	j.classPath = j.dir + ":" + filepath.Join(jars, "*")
	if err := j.replaceFile(file, cartServerSource); err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "javac", "-cp", j.classPath, filepath.Join(j.dir, file)).CombinedOutput(); err != nil {
		return fmt.Errorf("failed to compile the server; install a JDK, and run go run ./tools/bring grpc-java: %w: %s", err, out)
	}
	return nil
}

// startPods returns n pods that have passed a readiness probe, but are not published. They stay cold while they are idle.
func (j *jvmSetup) startPods(ctx context.Context, n, revision int) (pods []*cartPod, err error) {
	for range n {
		i := len(j.servers)
		p := &cartPod{name: fmt.Sprintf("cart-%d", i), ip: cartIP(i), created: anHourAgo, revision: revision}
		var s jvmServer
		if err := j.onlyNetwork.Do(func() (err error) {
			// The JVM configures itself as in a container with one CPU.
			s.process, err = startProcess(ctx, j.dir, "java", "-XX:ActiveProcessorCount=1", "-Xms128m", "-Xmx128m",
				"-cp", j.classPath, "CartServer", p.ip, strconv.Itoa(cartPort))
			return err
		}); err != nil {
			return nil, err
		}
		j.onStop(s.stop)
		if s.direct, err = j.dial(j.onlyNetwork, p.address()); err != nil {
			return nil, err
		}
		j.servers[p], pods = s, append(pods, p)
	}
	for _, p := range pods {
		s := j.servers[p]
		if err := s.waitFor(ctx, func() bool {
			return invoke(ctx, s.direct, call{method: pingMethod}, grpc.WaitForReady(true)) == nil
		}); err != nil {
			return nil, err
		}
	}
	return pods, nil
}

// warmUp calls each published pod directly, until it has served warmCalls calls.
func (j *jvmSetup) warmUp(ctx context.Context) error {
	tasks, ctx := errgroup.WithContext(ctx)
	for _, p := range j.pods {
		tasks.Go(func() error {
			for range warmCalls - len(j.callsOf(p)) {
				if err := invoke(ctx, jvmConn{j.servers[p].direct, j}, call{method: getMethod, deadline: time.Minute}); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return tasks.Wait()
}

func (j *jvmSetup) callsOf(p *cartPod) []servedCall {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.served[p.ip])
}

// jvmConn records which pod served each call.
type jvmConn struct {
	grpc.ClientConnInterface
	setup *jvmSetup
}

func (c jvmConn) Invoke(ctx context.Context, method string, request, _ any, options ...grpc.CallOption) error {
	var response wrapperspb.StringValue
	if err := c.ClientConnInterface.Invoke(ctx, method, request, &response, options...); err != nil {
		return err
	}
	ip, served := "", servedCall{at: time.Now()}
	if _, err := fmt.Sscan(response.Value, &ip, &served.cpu); err != nil {
		return err
	}
	c.setup.mu.Lock()
	defer c.setup.mu.Unlock()
	c.setup.served[ip] = append(c.setup.served[ip], served)
	return nil
}
