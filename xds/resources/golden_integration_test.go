//go:build integration

package resources_test

import "testing"

// Each input must recompile everything that depends on it.
func TestResourcesDoNotDependOnWhenClientsConnect(t *testing.T) {
	for _, name := range yamlFiles(t, "scenarios") {
		t.Run(name, func(t *testing.T) {
			r := readScenario(t, name).start(t)
			r.connect()
			r.load()
			r.connect() // some subscriptions depend on the manifests
			r.adjust()
			r.expect("clients that connected first",
				formatGolden(t, r.output(name), nil), formatGolden(t, compileScenario(t, name), nil))
		})
	}
}
