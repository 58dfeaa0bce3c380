package ads_test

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

// Each client sees the resources of the scopes that Options.View returns for it.
func ExampleServer() {
	server := ads.New(ads.Options{View: func(c ads.ClientInfo) (ads.View, error) {
		return ads.View{Scopes: []xds.Scope{xds.NamespaceScope(c.Node.GetCluster())}}, nil
	}})
	for namespace, name := range map[string]string{"shop": "cart", "bank": "ledger"} {
		id := xds.ID{Type: xds.Cluster, Name: name, Scope: xds.NamespaceScope(namespace)}
		cluster, err := xds.NewResource(id, &clusterv3.Cluster{Name: name})
		if err != nil {
			log.Fatal(err)
		}
		server.Publish(xds.Update{Set: []*xds.Resource{cluster}})
	}
	server.SetReady()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	grpcServer := ads.NewGRPCServer(server)
	go func() { _ = grpcServer.Serve(listener) }()
	defer grpcServer.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	ctx := context.Background()
	stream, err := client.Open(ctx, conn, client.Options{Node: &corev3.Node{Id: "shop/web", Cluster: "shop"}})
	if err != nil {
		log.Fatal(err)
	}
	defer stream.Close()
	if err := stream.Subscribe(xds.Cluster); err != nil {
		log.Fatal(err)
	}
	response, err := stream.Next(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(response.Names())
	// Output: [cart]
}
