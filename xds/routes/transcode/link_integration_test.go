//go:build integration

package transcode_test

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// Envoy accepts every rule that was kept, with the dropped rules removed.
func TestEnvoyAcceptsLinkedDescriptors(t *testing.T) {
	envoy := rig.Tool(t, "envoy")
	for _, c := range ruleTable {
		s := link(t, c.rule, get("/always/{id}"), nil)
		text := fmt.Sprintf(`{"static_resources": {"listeners": [{"name": "l", "address": {"socket_address": {"address": "127.0.0.1", "port_value": 0}},
			"filter_chains": [{"filters": [{"name": "h", "typed_config": {
				"@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
				"stat_prefix": "x", "route_config": {}, "http_filters": [
					{"name": "envoy.filters.http.grpc_json_transcoder", "typed_config": {
						"@type": "type.googleapis.com/envoy.extensions.filters.http.grpc_json_transcoder.v3.GrpcJsonTranscoder",
						"proto_descriptor_bin": %q, "services": ["lib.Books"]}},
					{"name": "r", "typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}]}}]}]}]}}`,
			base64.StdEncoding.EncodeToString(s.Descriptors))
		file := filepath.Join(t.TempDir(), "envoy.json")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command(envoy, "--mode", "validate", "-l", "error", "-c", file).CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", c.name, err, out)
		}
	}
}
