// Workload runs in the pods of the cluster tests. It is a gRPC server that logs each reflection request, and a client
// that calls continuously.
//
//	workload serve -services shop.v1.Cart,shop.v1.Stock [-port 50051] [-name NAME] [-linger 10s] [-tcp-port 7000]
//	workload call  -services shop.v1.Cart,shop.v1.Stock [-target 127.0.0.1:15001]
//	workload call  -services shop.v1.Cart@cart.shop.svc:50051,shop.v1.Solo@solo.shop.svc:50051
//	workload call  -services shop.v1.Cart@dns:///cart-pods:50051 [-redialers 1] [-tcp cart:7000]
//	workload put   -target dns:///etcd:2379 [-every 100ms]
//	workload once  -services shop.v1.Cart -target cart:50051 [-admin @fingerpost-envoy]
//	workload order -target orders:7070 [-every 50ms] [-count 400]
//	workload forge -target AGENT:9642
//
// A target that begins with dns:/// is load-balanced by the client, with round_robin. put writes to etcd.
// order calls the store of daemonset/e2e/application by the name of a Service. forge connects to an agent with a key
// of its own, as an attacker might, and fails if the agent accepts it. The other commands write a JSON object
// for each [traffic.Line] to standard output, which tests read as the log of the container.
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/resolver/dns"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	storev1 "github.com/fingerpost/fingerpost/daemonset/e2e/application/store/v1"
	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

func main() {
	// Rollouts in tests replace all pods within gRPC's default of 30 s.
	dns.SetMinResolutionInterval(time.Second)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "workload:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return fmt.Errorf("missing command: must be serve, call, put, once, order or forge")
	}
	o := traffic.NewRecorder(os.Stdout)
	f := flag.NewFlagSet(args[0], flag.ExitOnError)
	services := f.String("services", "", "comma-separated `names` of gRPC services; for call, append @HOST:PORT to override -target")
	switch args[0] {
	case "serve":
		port := f.Int("port", 50051, "port to listen on")
		name := f.String("name", os.Getenv("POD_NAME"), "name of the server")
		linger := f.Duration("linger", 0, "how long to serve after SIGTERM")
		tcpPort := f.Int("tcp-port", 0, "port of a TCP echo server; 0 means none")
		_ = f.Parse(args[1:]) // exits
		if *tcpPort != 0 {
			l, err := new(net.ListenConfig).Listen(ctx, "tcp4", fmt.Sprint(":", *tcpPort))
			if err != nil {
				return err
			}
			defer l.Close()
			go serveTCP(l, *name)
		}
		return serve(ctx, o, *name, *port, strings.Split(*services, ","), *linger)
	case "call":
		target := f.String("target", "127.0.0.1:15001", "address of the sidecar")
		timeout := f.Duration("timeout", 10*time.Second, "timeout for a unary call or a response on a stream")
		every := f.Duration("every", 50*time.Millisecond, "interval between each caller's calls")
		callers := f.Int("callers", 2, "unary callers of each service")
		redialers := f.Int("redialers", 0, "unary callers of each service that connect again for each call")
		streams := f.Int("streams", 2, "streams of each service")
		streamTo := f.String("stream-to", "", "open streams only to this `service`")
		tcp := f.String("tcp", "", "comma-separated `HOST:PORT` of TCP echo servers")
		first := f.String("first-calls", "", "space-separated `SERVICE@HOST:PORT`, each of which gets one call")
		_ = f.Parse(args[1:]) // exits
		c := newCaller(o, *timeout, *every)
		c.services, c.streamTo, c.firstCalls = strings.Split(*services, ","), *streamTo, strings.Fields(*first)
		c.tcpTargets = strings.FieldsFunc(*tcp, func(r rune) bool { return r == ',' })
		return c.run(ctx, *target, *callers, *redialers, *streams)
	case "put":
		target := f.String("target", "", "etcd's client address")
		timeout := f.Duration("timeout", 15*time.Second, "deadline of a write")
		every := f.Duration("every", 100*time.Millisecond, "time between two writes")
		_ = f.Parse(args[1:]) // exits
		return newCaller(o, *timeout, *every).put(ctx, *target)
	case "once":
		target := f.String("target", "127.0.0.1:15001", "`HOST:PORT` to dial")
		admin := f.String("admin", "", "admin socket of the pod's sidecar, if it has one")
		_ = f.Parse(args[1:]) // exits
		return callOnce(ctx, o, *target, *services, *admin)
	case "order":
		at := f.String("target", "orders:7070", "comma-separated `HOST:PORT` of the services that take orders")
		method := f.String("method", storev1.Orders_Process_FullMethodName, "the method that is called")
		timeout := f.Duration("timeout", 10*time.Second, "deadline of an order")
		every := f.Duration("every", 50*time.Millisecond, "time between two orders")
		count := f.Int("count", 0, "number of orders to place; 0 means unlimited")
		_ = f.Parse(args[1:]) // exits
		c := newCaller(o, *timeout, *every)
		c.services = strings.Split(*at, ",")
		return c.order(ctx, *method, *count)
	case "forge":
		target := f.String("target", "", "an agent's peer address")
		_ = f.Parse(args[1:]) // exits
		return forge(ctx, *target)
	}
	return fmt.Errorf("unknown command %q: must be serve, call, put, once, order or forge", args[0])
}

// put writes a key to etcd at a constant rate, without retries, until ctx is canceled.
func (c *caller) put(ctx context.Context, target string) error {
	conn, err := dial(target)
	if err != nil {
		return err
	}
	defer conn.Close()
	c.atConstantRate(ctx, 0, func() {
		ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
		defer cancel()
		end := c.BeginCall(target)
		// On the wire, a StringValue is a PutRequest with only a key.
		err := conn.Invoke(ctx, "/etcdserverpb.KV/Put", wrapperspb.String("written-key"), &emptypb.Empty{})
		end(err)
	})
	return nil
}
