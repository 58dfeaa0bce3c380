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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// suggestKind returns the known kind in the API group of which kind is a likely misspelling, or "".
func suggestKind(group, kind string) string {
	for _, name := range slices.Sorted(maps.Keys(templates)) {
		if g, known, _ := strings.Cut(name, "/"); g == group && suggest.IsMisspelt(kind, known) {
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
				return fmt.Errorf("%s %s must be a string: %s", strings.TrimSuffix(field, "s"), key, unquotedAdvice(key, fmt.Sprint(v)))
			default:
				return fmt.Errorf("%s %s must be a string", strings.TrimSuffix(field, "s"), key)
			}
		}
	}
	return nil
}

// unquotedAdvice returns the fix for an unquoted label or annotation value.
func unquotedAdvice(key, value string) string {
	for _, l := range workloadLabels {
		if l.key == key && !l.isValid(value) {
			return fmt.Sprintf("use one of %s, %q", strings.Join(l.on, ", "), l.off)
		}
	}
	return fmt.Sprintf("quote the value as %q", value)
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

// checkSettings returns a message for each Fingerpost label and annotation of an object that has no effect. template is
// the object's pod template, or nil.
func checkSettings(kind string, object map[string]any, template *corev1.PodTemplateSpec) ([]string, error) {
	switch kind {
	case "Pod", "PodTemplate":
		return annotations.CheckPod(&template.ObjectMeta), nil
	case "Namespace":
		var ns corev1.Namespace
		err := decode(object, &ns)
		return annotations.CheckKeys(annotations.OnNamespace, &ns.ObjectMeta), err
	case "HTTPRoute", "GRPCRoute":
		var r metav1.PartialObjectMetadata
		err := decode(object, &r)
		return annotations.CheckRoute(&r.ObjectMeta), err
	case "Service":
		var s corev1.Service
		err := decode(object, &s)
		return annotations.CheckService(&s), err
	}
	var w annotations.Workload
	err := decode(object, &w)
	return w.Check(), err
}

// onlyIfIgnored returns a Service, route or Namespace as a skipped workload if it has settings without effect, so that its
// outcome reports them.
func onlyIfIgnored(kind string, object map[string]any) []located {
	w := newWorkload(kind, object)
	w.skipped = "not a workload"
	var err error
	if w.ignored, err = checkSettings(kind, object, nil); err != nil || len(w.ignored) == 0 { // kubectl reports the error
		return nil
	}
	return []located{{workload: w}}
}

// warnings prefixes messages with the workload's name.
func (w *workload) warnings(messages []string) []string {
	return mapped(messages, func(text string) string { return w.String() + ": " + text })
}
