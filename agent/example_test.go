package agent_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// This agent reads Kubernetes objects from a file, needs no privileges, and serves xDS on a unix socket.
func ExampleRun() {
	dir, err := os.MkdirTemp("", "agent")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	manifest := filepath.Join(dir, "objects.yaml")
	if err := os.WriteFile(manifest, []byte("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"), 0o600); err != nil {
		log.Fatal(err)
	}

	config := agent.Defaults()
	config.Source = "file:" + manifest
	config.ADSSocket = filepath.Join(dir, "ads.sock")
	config.AdminSocket = filepath.Join(dir, "admin.sock")
	config.HTTPAddress, config.PeerAddress, config.StateDir = "", "", ""
	config.NoIdentity, config.NoObserve, config.NoReset = true, true, true
	config.LogTo = io.Discard

	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := agent.Run(ctx, config); err != nil {
			log.Fatal(err)
		}
	})
	defer running.Wait()
	defer stop()

	conn, err := client.Dial(config.ADSSocket, grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	stream, err := client.Open(ctx, conn, client.Options{Node: &corev3.Node{Id: "shop/web-0"}})
	if err != nil {
		log.Fatal(err)
	}
	defer stream.Close()
	if err := stream.Subscribe(xds.Listener); err != nil {
		log.Fatal(err)
	}
	response, err := stream.Next(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(response.Names())
	// Output: [egress]
}
