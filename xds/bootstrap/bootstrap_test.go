package bootstrap_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	fp "github.com/fingerpost/fingerpost/xds/bootstrap"
)

func TestInvalidOptionsAreNamed(t *testing.T) {
	long := "/" + strings.Repeat("d", 100)
	for want, o := range map[string]fp.Options{
		`node id "a": must be <namespace>/<pod name>`: {NodeID: "a"},
		`node id ""`:                            {},
		`node id "Prod/a"`:                      {NodeID: "Prod/a"},
		`"ads.sock": must be absolute`:          {NodeID: "prod/a", ADSSocket: "ads.sock"},
		"too long: 110 bytes, maximum is 107":   {NodeID: "prod/a", ADSSocket: long + "/ads.sock"},
		"unknown.sock\" is too long: 109 bytes": {NodeID: "prod/a", ADSSocket: long[:96] + "/a.sock"},
		`"a.sock": must be absolute`:            {NodeID: "prod/a", AdminSocket: "a.sock"},
		`"pod": must be an IP address`:          {NodeID: "prod/a", ReadyAddress: "pod", ReadyPort: 1},
		"requires a ready port":                 {NodeID: "prod/a", ReadyAddress: fp.PodAddress},
		"socket path \"@":                       {NodeID: "prod/a", ADSSocket: "@ads"},
		`agent address "node": must be`:         {NodeID: "prod/a", AgentAddress: "node"},
		`CA and token directory "/a b"`:         {NodeID: "prod/a", AgentAddress: "::1", ADSSocket: "/a b/ads.sock"},
		`clusters "some": must be all or`:       {NodeID: "prod/a", Clusters: "some"},
		`api "rest": must be delta or sotw`:     {NodeID: "prod/a", API: "rest"},
		`stats "some": must be calls or all`:    {NodeID: "prod/a", Stats: "some"},
		fp.ErrSotWOnDemand.Error():              {NodeID: "prod/a", API: "sotw", Clusters: "on-demand"},
	} {
		for _, write := range []func(fp.Options) ([]byte, error){fp.Envoy, fp.GRPC} {
			if _, err := write(o); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%+v: %v, want %q", o, err, want)
			}
		}
	}
	if _, err := fp.Envoy(fp.Options{NodeID: "prod/a", API: "sotw", Clusters: "on-demand"}); !errors.Is(err, fp.ErrSotWOnDemand) {
		t.Errorf("%v, want ErrSotWOnDemand", err)
	}
}

func TestBootstrapIsTheSameEachTime(t *testing.T) {
	first, err := fp.Envoy(fp.Options{NodeID: "prod/a"})
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		if b, _ := fp.Envoy(fp.Options{NodeID: "prod/a"}); string(b) != string(first) {
			t.Fatalf("differs:\n%s\n%s", first, b)
		}
	}
	byTLS := fp.Options{NodeID: "prod/a", AgentAddress: "10.0.0.1"}
	envoy, err1 := fp.Envoy(byTLS)
	grpc, err2 := fp.GRPC(byTLS)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{"envoy.yaml": first, "envoy-tls.yaml": envoy, "grpc-tls.json": grpc} {
		golden := filepath.Join("testdata", name)
		if os.Getenv("UPDATE") != "" {
			if err := os.WriteFile(golden, text, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if want, err := os.ReadFile(golden); err != nil || string(want) != string(text) {
			t.Errorf("%s is not what is written (%v); UPDATE=1 writes it anew", golden, err)
		}
	}
}

func TestBootstrapWithVariablesOfTheKubelet(t *testing.T) {
	o := fp.Options{NodeID: fp.PodNodeID, AdminSocket: "@admin", ReadyAddress: fp.PodAddress, ReadyPort: 15002}
	text, err := fp.EnvoyJSON(o)
	if err != nil {
		t.Fatal(err)
	}
	fill := strings.NewReplacer("$("+fp.EnvPodNamespace+")", "prod", "$("+fp.EnvPodName+")", "a-1", "$("+fp.EnvPodAddress+")", "fd00::7")
	filled := fill.Replace(string(text))
	if strings.Contains(filled, "$") || strings.Contains(filled, "\n") {
		t.Errorf("%s", filled)
	}
	// The result is the same as for a known pod.
	o.NodeID, o.ReadyAddress = "prod/a-1", "fd00::7"
	if want, err := fp.EnvoyJSON(o); err != nil || string(want) != filled {
		t.Errorf("%s\nwant (%v)\n%s", filled, err, want)
	}
	program, err := fp.GRPC(fp.Options{NodeID: fp.PodNodeID})
	if err != nil {
		t.Fatal(err)
	}
	if want, err := fp.GRPC(fp.Options{NodeID: "prod/a-1"}); err != nil || string(want) != fill.Replace(string(program)) {
		t.Errorf("%s\nwant (%v)\n%s", program, err, want)
	}
}

func TestGRPCBootstrapNamesSocketAndNode(t *testing.T) {
	text, err := fp.GRPC(fp.Options{NodeID: "prod/a"})
	if err != nil {
		t.Fatal(err)
	}
	var doc struct {
		XDSServers []struct {
			ServerURI string `json:"server_uri"`
		} `json:"xds_servers"`
		Node struct {
			ID       string            `json:"id"`
			Metadata map[string]string `json:"metadata"`
			Locality *struct{}         `json:"locality"`
		} `json:"node"`
	}
	if err := json.Unmarshal(text, &doc); err != nil {
		t.Fatal(err)
	}
	if doc.XDSServers[0].ServerURI != "unix:///run/fingerpost/ads.sock" || doc.Node.ID != "prod/a" || doc.Node.Metadata["fingerpost.dev/shape"] != "6" || doc.Node.Locality == nil {
		t.Errorf("%s", text)
	}
}

func TestGRPCServerOfEachAddressFamily(t *testing.T) {
	for address, want := range map[string][]string{
		"10.0.0.1":     {`"dns:///10.0.0.1:9643"`},
		"fd00::1":      {`"dns:///[fd00::1]:9643"`},
		fp.NodeAddress: {`"dns:///$(FINGERPOST_NODE_IP):9643"`, `"dns:///[$(FINGERPOST_NODE_IP)]:9643"`},
	} {
		text, err := fp.GRPC(fp.Options{NodeID: "prod/a", AgentAddress: address})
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
