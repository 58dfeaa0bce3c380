package injection

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// checkType returns an error if a missing or wrong apiVersion or kind hides a workload or Namespace from injection.
func checkType(apiVersion, kind string, object map[string]any) error {
	switch {
	case kind == "" && apiVersion != "" && hasPods(object):
		return errors.New("kind is not set")
	case kind == "Namespace" && apiVersion == "":
		return errors.New("apiVersion is not set: must be v1")
	}
	for name := range templates {
		group, known, _ := strings.Cut(name, "/")
		want := strings.TrimPrefix(group+"/v1", "/")
		if known == "Rollout" {
			want += "alpha1"
		}
		switch {
		case kind != known:
		case apiVersion == "":
			return fmt.Errorf("apiVersion is not set: must be %s", want)
		case groupOf(apiVersion) != group && !strings.Contains(apiVersion, "."): // the group of a CRD has a dot
			return fmt.Errorf("invalid apiVersion %q: must be %s", apiVersion, want)
		}
	}
	return nil
}

func groupOf(apiVersion string) string {
	if group, _, ok := strings.Cut(apiVersion, "/"); ok {
		return group
	}
	return ""
}

// checkContainers returns an error if a workload has no containers, unless it may be a patch. A patch omits the other
// required fields too.
func checkContainers(kind string, object map[string]any, templatePath []any) error {
	inSpec := func(field string) []any { return slices.Concat(templatePath, []any{"spec", field}) }
	has := func(path ...any) bool { return valueAt(object, path) != nil }
	path := inSpec("containers")
	if list, _ := valueAt(object, path).([]any); len(list) > 0 || has("spec", "workloadRef") {
		return nil
	}
	want := strings.Join(mapped(path, func(key any) string { return key.(string) }), ".")
	switch found := findContainers(object); {
	case found != "" && found != want:
		return fmt.Errorf("unknown field %s; did you mean %s?", found, want)
	case found != "" || kind == "Pod" || has("spec", "selector") || has(inSpec("restartPolicy")...):
		return fmt.Errorf("no containers: set %s", want)
	}
	return nil
}

// findContainers returns the path of the first list whose name resembles "containers", or "".
func findContainers(object map[string]any) string {
	for _, key := range slices.Sorted(maps.Keys(object)) {
		switch v := object[key].(type) {
		case []any:
			if suggest.IsMisspelt(key, "containers") {
				return key
			}
		case map[string]any:
			if path := findContainers(v); path != "" {
				return key + "." + path
			}
		}
	}
	return ""
}
