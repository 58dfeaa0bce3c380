package client_test

import (
	"context"
	"fmt"
	"log"
	"net"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// A delta stream receives only what changed, and keeps the current set of resources.
func ExampleStream() {
	server := ads.New(ads.Options{})
	publish := func(name string) {
		cluster, err := xds.NewResource(xds.ID{Type: xds.Cluster, Name: name}, &clusterv3.Cluster{Name: name})
		if err != nil {
			log.Fatal(err)
		}
		server.Publish(xds.Update{Set: []*xds.Resource{cluster}})
	}
	publish("cart")
	server.SetReady()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	grpcServer := ads.NewGRPCServer(server)
	go func() { _ = grpcServer.Serve(listener) }()
	defer grpcServer.Stop()

	// To connect to the socket of an agent, use client.Dial.
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	ctx := context.Background()
	stream, err := client.Open(ctx, conn, client.Options{Delta: true, Node: &corev3.Node{Id: "shop/web"}})
	if err != nil {
		log.Fatal(err)
	}
	defer stream.Close()
	if err := stream.Subscribe(xds.Cluster, "*"); err != nil {
		log.Fatal(err)
	}
	receive := func() {
		response, err := stream.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("received", response.Names(), "total", len(stream.Resources(xds.Cluster)))
	}
	receive()
	publish("stock")
	receive()
	// Output:
	// received [cart] total 1
	// received [stock] total 2
}
