package grpclibrary_test

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
)

func TestClientsAreJudgedByLibraryAndVersion(t *testing.T) {
	for _, c := range []struct {
		userAgent, version string
		warning            string // its beginning
		hasLeastRequest    bool
	}{
		{"gRPC Go", "1.9.2", "grpc-go 1.9 is older than the oldest supported version; upgrade to 1.68 or later", false},
		{"gRPC Go", "1.68.0", "", false},
		{"gRPC Go", "1.72.2", "", false},
		{"gRPC Go", "1.73.0-dev", "", true},
		{"gRPC Go", "1.100.0", "", true},
		{"gRPC Go", "2.0.0", "", true},
		{"gRPC Go", "", "", false},
		{"gRPC Java", "1.64.0", "grpc-java 1.64 is older", false},
		{"gRPC Java", "1.68.1", "", true},
		{"gRPC C-core linux Python", "C-core 39.0.0 Python 1.62.3", "gRPC C-core with core version 39.0 is older", false},
		{"gRPC C-core linux Python", "C-core 44.1.0 Python 1.68.0", "", false},
		{"gRPC C-core linux", "C-core 51.0.0", "", false},
		{"gRPC Node Pure JS", "1.10.1", "grpc-js-xds 1.10 is older", false},
		{"gRPC Node Pure JS", "1.13.0", "", false},
		{"gRPC Rust", "0.1.0", "", false},
		{"envoy", "1.2.3", "", false},
	} {
		node := &corev3.Node{
			UserAgentName:        c.userAgent,
			UserAgentVersionType: &corev3.Node_UserAgentVersion{UserAgentVersion: c.version},
		}
		if got := grpclibrary.Warning(node); !strings.HasPrefix(got, c.warning) || got != "" && c.warning == "" {
			t.Errorf("%s %s: the warning is %q, want %q", c.userAgent, c.version, got, c.warning)
		}
		if got := grpclibrary.HasLeastRequest(node); got != c.hasLeastRequest {
			t.Errorf("%s %s: least request is %t", c.userAgent, c.version, got)
		}
		if got := grpclibrary.IsProxyless(node); got != (c.userAgent != "envoy") {
			t.Errorf("%s: proxyless is %t", c.userAgent, got)
		}
	}
}

func TestGuideStatesTheVersionsOfTheTable(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/proxyless-grpc.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, library := range grpclibrary.All {
		leastRequest := cmp.Or(library.LeastRequestSince, "No")
		row := fmt.Sprintf("| %s | %s | %s |", library.Name, library.Oldest, leastRequest)
		if !strings.Contains(string(guide), row) {
			t.Errorf("the guide has no row with %q", row)
		}
	}
}
