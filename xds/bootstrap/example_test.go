package bootstrap_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

func ExampleGRPC() {
	data, err := bootstrap.GRPC(bootstrap.Options{NodeID: "shop/web-0"})
	if err != nil {
		log.Fatal(err)
	}
	var config struct {
		Node    struct{ ID string }
		Servers []struct {
			URI string `json:"server_uri"`
		} `json:"xds_servers"`
	}
	if err := json.Unmarshal(data, &config); err != nil {
		log.Fatal(err)
	}
	fmt.Println(config.Node.ID, config.Servers[0].URI)
	// Output: shop/web-0 unix:///run/fingerpost/ads.sock
}

func ExampleEnvoy() {
	data, err := bootstrap.Envoy(bootstrap.Options{NodeID: "shop/web-0"})
	if err != nil {
		log.Fatal(err)
	}
	var config struct{ Node struct{ ID string } }
	if err := yaml.Unmarshal(data, &config); err != nil {
		log.Fatal(err)
	}
	fmt.Println(config.Node.ID)

	_, err = bootstrap.Envoy(bootstrap.Options{NodeID: "shop/web-0", API: "sotw", Clusters: "on-demand"})
	fmt.Println(errors.Is(err, bootstrap.ErrSotWOnDemand))
	// Output:
	// shop/web-0
	// true
}
