package injection

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/manifest"
)

// suggestKind returns the known kind in the API group of which kind is a likely misspelling, or "".
func suggestKind(group, kind string) string {
	for _, name := range slices.Sorted(maps.Keys(templates)) {
		if g, known, _ := strings.Cut(name, "/"); g == group && manifest.IsMisspelt(kind, known) {
			return known
		}
	}
	return ""
}

// checkMetadata returns an error if a label or annotation value is not a string. YAML parses unquoted booleans and
// numbers as other types, which the API server rejects.
func checkMetadata(object any) error {
	for _, field := range []string{"labels", "annotations"} {
		values, _ := valueAt(object, []any{"metadata", field}).(map[string]any)
		for _, key := range slices.Sorted(maps.Keys(values)) {
			switch v := values[key].(type) {
			case string, nil:
			case bool, int64, float64:
				return fmt.Errorf("%s %s must be a string: quote the value as \"%v\"", strings.TrimSuffix(field, "s"), key, v)
			default:
				return fmt.Errorf("%s %s must be a string", strings.TrimSuffix(field, "s"), key)
			}
		}
	}
	return nil
}

// explainType rewrites a JSON type error to name the field, the expected type and the fix.
func explainType(err error) error {
	var e *json.UnmarshalTypeError
	if !errors.As(err, &e) || e.Field == "" {
		return err
	}
	want, hint := "a map", ""
	switch e.Type.Kind() {
	case reflect.String:
		want, hint = "a string", ": add quotes"
	case reflect.Bool:
		want = "true or false"
	case reflect.Slice, reflect.Array:
		want = "a list"
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Float64:
		want = "a number"
	}
	if kind, _, _ := strings.Cut(e.Value, " "); kind == "string" && (want == "a number" || want == "true or false") {
		hint = ": remove the quotes"
	} else if kind == "object" || kind == "array" {
		hint = ""
	}
	return fmt.Errorf("%s must be %s, got %s%s", e.Field, want, e.Value, hint)
}

// podAnnotations are the annotations that have an effect on a pod.
var podAnnotations = append(annotations.Names(), imageAnnotation, cpuRequestAnnotation, memoryRequestAnnotation,
	cpuLimitAnnotation, memoryLimitAnnotation, ConnectionAnnotation)

// namespaceWarnings returns a message for each resource annotation of the namespace that has no effect. ns can be nil.
func namespaceWarnings(ns *corev1.Namespace) (lines []string) {
	if ns == nil {
		return nil
	}
	for _, key := range resourceAnnotations {
		if text, ok := ns.Annotations[key]; ok && !isQuantity(text) {
			lines = append(lines, "Namespace "+ns.Name+": "+ignoredQuantity(key))
		}
	}
	return lines
}

// warnings returns a message for each Fingerpost annotation that has no effect.
func (w *workload) warnings() (lines []string) {
	warn := func(format string, args ...any) {
		lines = append(lines, w.String()+": "+fmt.Sprintf(format, args...))
	}
	for _, key := range slices.Sorted(maps.Keys(w.template.Annotations)) {
		if !strings.HasPrefix(key, "fingerpost.dev/") || slices.Contains(podAnnotations, key) || key == injectLabel.annotation || key == tlsLabel.annotation || key == annotations.Peer {
			continue
		}
		meant := slices.IndexFunc(podAnnotations, func(known string) bool { return manifest.IsMisspelt(key, known) })
		switch {
		case meant >= 0:
			warn("unknown annotation %s has no effect; did you mean %s?", key, podAnnotations[meant])
		case key == Label, key == tlsLabel.key:
			warn("%s has no effect as an annotation: set it as a label", key)
		default:
			warn("unknown annotation %s has no effect", key)
		}
	}
	for _, problem := range annotations.CheckPod(w.template.Annotations) {
		warn("%s", problem)
	}
	if w.object == w.node {
		return lines
	}
	own, _ := valueAt(w.metadata, []any{"annotations"}).(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(own)) {
		if _, ok := w.template.Annotations[key]; !ok && slices.Contains(podAnnotations, key) {
			warn("annotation %s has no effect on the workload: move it to the pod template", key)
		}
	}
	return lines
}
