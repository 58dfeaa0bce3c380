package bootstrap_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

func TestGRPCServerOfEachAddressFamily(t *testing.T) {
	for address, want := range map[string][]string{
		"10.0.0.1":            {`"dns:///10.0.0.1:9643"`},
		"fd00::1":             {`"dns:///[fd00::1]:9643"`},
		bootstrap.NodeAddress: {`"dns:///$(FINGERPOST_NODE_IP):9643"`, `"dns:///[$(FINGERPOST_NODE_IP)]:9643"`},
	} {
		text, err := bootstrap.GRPC(bootstrap.Options{NodeID: "prod/a", AgentAddress: address})
		if err != nil {
			t.Fatal(err)
		}
		var missing error
		for _, uri := range want {
			if !strings.Contains(string(text), uri) {
				missing = errors.Join(missing, fmt.Errorf("no server %s", uri))
			}
		}
		if n := strings.Count(string(text), "server_uri"); missing != nil || n != len(want) {
			t.Errorf("%s: %v, %d servers\n%s", address, missing, n, text)
		}
	}
}
