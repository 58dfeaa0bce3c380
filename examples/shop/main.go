// Shop is the sample application of docs/getting-started.md.
//
//	shop cart          serves shop.v1.Cart on port 50051, and responds with the name of its pod
//	shop web ADDRESS   calls shop.v1.Cart at ADDRESS 30 times a second, and logs which pods responded
//
// The client is an ordinary gRPC client: it has one channel, default settings and no retries.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
)

const (
	service      = "shop.v1.Cart"
	callInterval = time.Second / 30
	callTimeout  = 2 * time.Second
	callsPerLine = 90
	maxLineDelay = 5 * time.Second // for slow or failing calls
)

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch {
	case len(args) == 1 && args[0] == "cart":
		return serve(ctx)
	case len(args) == 2 && args[0] == "web":
		return call(ctx, args[1])
	}
	return errors.New("usage: shop cart | shop web ADDRESS")
}

func serve(ctx context.Context) error {
	pod, err := os.Hostname()
	if err != nil {
		return err
	}
	server, err := demo.StartSample(pod, ":50051", []string{service})
	if err != nil {
		return err
	}
	log.Printf("serving %s at %s", service, server.Addr())
	<-ctx.Done()
	server.GracefulStop()
	return nil
}

func call(ctx context.Context, address string) error {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	tick := time.NewTicker(callInterval)
	defer tick.Stop()
	for {
		outcomes, calls := map[string]int{}, 0
		for start := time.Now(); calls < callsPerLine && time.Since(start) < maxLineDelay; calls++ {
			select {
			case <-ctx.Done():
				return nil
			case <-tick.C:
				outcomes[callOnce(ctx, conn)]++
			}
		}
		var parts []string
		for _, outcome := range slices.Sorted(maps.Keys(outcomes)) {
			parts = append(parts, fmt.Sprintf("%s=%d", outcome, outcomes[outcome]))
		}
		log.Printf("%d calls: %s", calls, strings.Join(parts, " "))
	}
}

// callOnce returns the name of the pod that responded, or the status code if the call failed.
func callOnce(ctx context.Context, conn *grpc.ClientConn) string {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	pod, err := demo.Say(ctx, conn, service)
	if err != nil {
		return "failed:" + status.Code(err).String()
	}
	return pod
}
