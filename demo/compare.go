package demo

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// comparedCalls is the number of calls that each client makes in the comparison.
const comparedCalls = 60

// compare makes the same calls through a connection-level load balancer and through balanced, and prints the number of
// calls that each pod received.
func (d *demo) compare(ctx context.Context, balanced *grpc.ClientConn, how string) error {
	pods := d.cluster.podsOf("cart")
	service, err := listenAsService(pods)
	if err != nil {
		return err
	}
	defer service.Close()
	direct, err := grpc.NewClient(service.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer direct.Close()

	d.printStep("Without Fingerpost, one pod gets every call.")
	d.printDetail("A Kubernetes Service balances connections, and a gRPC client opens only one.")
	d.printDetail("%d calls through a stand-in for kube-proxy, which picks a random pod for each connection:", comparedCalls)
	if err := d.printCallsPerPod(ctx, direct); err != nil {
		return err
	}
	// The client may still be connecting to some of the pods.
	if _, err := d.awaitPods(ctx, balanced, cartService, podNames(pods)); err != nil {
		return err
	}
	d.printStep("With Fingerpost, the calls are load-balanced.")
	d.printDetail("The same %d calls %s:", comparedCalls, how)
	return d.printCallsPerPod(ctx, balanced)
}

// printCallsPerPod makes comparedCalls calls, and prints a bar for each pod.
func (d *demo) printCallsPerPod(ctx context.Context, conn *grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	counts, err := countCalls(ctx, conn, cartService, comparedCalls)
	if err != nil {
		return err
	}
	d.printBars(counts)
	return nil
}

// printBars prints the number of calls to each pod of the cart workload.
func (d *demo) printBars(counts map[string]int) {
	for _, p := range d.cluster.podsOf("cart") {
		d.printDetail("  %s %3d %s", p.Name, counts[p.Name], strings.Repeat("█", counts[p.Name]/2))
	}
}

// listenAsService imitates a ClusterIP Service: it forwards each TCP connection to a random pod.
func listenAsService(pods []*pod) (net.Listener, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forward(client, pods[rand.IntN(len(pods))].Addr())
		}
	}()
	return listener, nil
}

// forward copies data between client and address until either side closes its connection.
func forward(client net.Conn, address string) {
	defer client.Close()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}
