package resources_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

// baseScenario has the resources that the output of every other scenario can refer to.
const baseScenario = "defaults"

// TestGoldenXDS compares what the clients of each [scenario] receive with its file in testdata/golden.
func TestGoldenXDS(t *testing.T) {
	names, outputs := yamlFiles(t, "scenarios"), yamlFiles(t, "golden")
	for _, name := range outputs {
		if !slices.Contains(names, name) {
			t.Errorf("testdata/golden/%s.yaml has no scenario; delete it", name)
		}
	}
	base := compileScenario(t, baseScenario)
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			known := base
			if name == baseScenario {
				known = nil
			}
			golden.Check(t, filepath.Join("testdata", "golden", name+".yaml"), formatGolden(t, compileScenario(t, name), known))
		})
	}
}

func compileScenario(t *testing.T, name string) []*goldenResource {
	r := readScenario(t, name).start(t)
	r.load()
	r.adjust()
	r.connect()
	return r.output(name)
}

// output returns the distinct resources that the clients receive.
func (r *scenarioRun) output(scenario string) (all []*goldenResource) {
	for _, kind := range r.Clients {
		for _, resource := range r.received(kind) {
			i := slices.IndexFunc(all, func(g *goldenResource) bool { return g.Version == resource.Version })
			if i < 0 {
				i, all = len(all), append(all, newGoldenResource(r.t, scenario, resource))
			}
			all[i].clients = append(all[i].clients, string(kind))
		}
	}
	slices.SortStableFunc(all, func(a, b *goldenResource) int { return compareResources(a.Resource, b.Resource) })
	return all
}

// yamlFiles returns the names of the files in a subdirectory of testdata, without their extension.
func yamlFiles(t *testing.T, dir string) (names []string) {
	files, err := os.ReadDir(filepath.Join("testdata", dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		names = append(names, strings.TrimSuffix(f.Name(), ".yaml"))
	}
	return names
}
