package gateway_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

// constraints are the keywords of a schema that this package relies on, or repeats for files.
var constraints = []string{"default", "enum", "minimum", "maximum", "minItems", "maxItems", "minLength", "maxLength"}

// An update of the Gateway API can change what an unset field or a zero means, and the Go types would still compile.
// Review each line of the difference, and then run the test with -update.
func TestDefaultsAndBoundsOfTheCRDsAreUnchanged(t *testing.T) {
	module, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api").Output()
	if err != nil {
		t.Fatal(err)
	}
	// The experimental channel has every field of the standard one.
	dir := filepath.Join(strings.TrimSpace(string(module)), "config/crd/experimental")
	var out strings.Builder
	for _, resource := range []string{"httproutes", "grpcroutes", "referencegrants"} {
		text, err := os.ReadFile(filepath.Join(dir, "gateway.networking.k8s.io_"+resource+".yaml"))
		if err != nil {
			t.Fatal(err)
		}
		var crd struct {
			Spec struct {
				Versions []struct {
					Name   string
					Schema struct {
						OpenAPIV3Schema struct{ Properties map[string]map[string]any }
					}
				}
			}
		}
		if err := yaml.Unmarshal(text, &crd); err != nil {
			t.Fatal(err)
		}
		for _, version := range crd.Spec.Versions {
			if version.Name == "v1" {
				fmt.Fprintln(&out, resource)
				writeConstraints(t, &out, "  spec", version.Schema.OpenAPIV3Schema.Properties["spec"])
			}
		}
	}
	golden.Check(t, "testdata/crd-constraints.txt", out.String())
}

// writeConstraints writes a line for each field of a schema that has [constraints].
func writeConstraints(t *testing.T, out *strings.Builder, path string, schema map[string]any) {
	var found []string
	for _, keyword := range constraints {
		if value, exists := schema[keyword]; exists {
			text, err := json.Marshal(value)
			if err != nil {
				t.Fatal(err)
			}
			found = append(found, keyword+"="+string(text))
		}
	}
	if len(found) > 0 {
		fmt.Fprintf(out, "%s: %s\n", path, strings.Join(found, " "))
	}
	if items, isList := schema["items"].(map[string]any); isList {
		writeConstraints(t, out, path+"[]", items)
	}
	properties, _ := schema["properties"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		writeConstraints(t, out, path+"."+name, properties[name].(map[string]any))
	}
}
