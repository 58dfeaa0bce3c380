package inspect

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient/agenttest"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

// The responses in testdata/agent have a field "future", as if from a newer agent. JSON and YAML output must keep it.
func TestOutput(t *testing.T) {
	agenttest.CheckGolden(t, func() []*cobra.Command { return append(Commands(&cli.Env{}), DiagnosticsCommands(&cli.Env{})...) },
		"owners", "owners -o wide", "owners -n shop", "owners -n shop cart -o json", "owners -n bank -o yaml",
		"owners -n shop crat", "owners -n shpo",
		"services", "services -n shop -o wide", "services -o json",
		"proxies", "proxies -n shop -o wide", "proxies -n shop deploy/web", "proxies -n bank",
		"paths", "paths -o wide",
		"peers", "peers -o wide",
		"nodes", "nodes n2", "nodes -o json",
		"tls status", "tls status -n bank", "tls status --check", "tls status --check -n bank -o json",
		"status", "status --check", "status -o wide", "status -o json",
		"explain pod shop/cart-7d9-a", "explain service shop.v1.Cart", "explain workload shop/cart",
		"explain workload shop/cart -o yaml", "explain call --from shop/web-5f6-a /shop.v1.Cart/Get",
		"explain pod shop/cart-7d9-a -o wide", "explain service shop.v1.Cart -o wide", "explain workload shop/cart -o wide",
		"explain call --from shop/web-5f6-a /shop.v1.Cart/Get -o wide",
		"rediscover shop/cart",
		"wait shop.v1.Cart",
	)
}
