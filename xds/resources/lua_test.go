package resources_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
)

// Each copy of Lua code is an interpreter in every worker, so clusters run the code of their route table.
func TestNoDestinationHasLuaInItsCluster(t *testing.T) {
	withFilter := 0
	for _, scenario := range yamlFiles(t, "scenarios") {
		for _, r := range compileScenario(t, scenario) {
			isShared := slices.Contains([]string{clustername.Original, clustername.OriginalGRPC}, r.Name)
			if r.Type != xds.Cluster || isShared || strings.HasPrefix(r.Name, "inbound") {
				continue
			}
			body, err := proto.Marshal(r.Body)
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Contains(body, []byte("envoy_on_")) {
				t.Errorf("%s: the cluster %s has Lua code", scenario, r.Name)
			}
			if bytes.Contains(body, []byte("lua.v3.Lua")) {
				withFilter++
			}
		}
	}
	if withFilter == 0 {
		t.Error("no scenario has a cluster that runs Lua")
	}
}
