package annotations

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Checkpoints contain these indexes. Annotations that are appended to the table need no entry here until a release.
func TestReleasedAnnotationsKeepTheirIndexes(t *testing.T) {
	released := []string{
		"grpc-port", "services", "collect", "export-to", "locality", "upstreams",
		"retry-on", "num-retries", "retry-budget", "max-requests", "connect-timeout", "keepalive-interval",
		"outlier-detection", "wait-for-ready", "plaintext-ports",
	}
	for i, name := range released {
		if got := indexOf("fingerpost.dev/" + name); got != i {
			t.Errorf("%s has index %d, want %d", name, got, i)
		}
	}
}

func TestTableHasNoGapsOrDuplicates(t *testing.T) {
	for i, a := range table {
		if !strings.HasPrefix(a.name, prefix) || indexOf(a.name) != i {
			t.Errorf("row %d has the name %q", i, a.name)
		}
	}
}

// The test fails for a policy field without a row, a row without a field, and a format tag with the wrong name.
func TestEveryPolicyFieldPrintsAsTheAnnotationThatSetsIt(t *testing.T) {
	var printed []string
	for _, field := range reflect.VisibleFields(reflect.TypeFor[nodecache.Policy]()) {
		if field.Name == "Affinity" { // set by a field of the Service
			continue
		}
		name, _, _ := strings.Cut(field.Tag.Get("format"), "=")
		if i := indexOf(prefix + name); i < 0 || table[i].setPolicy == nil {
			t.Errorf("field %s prints as %q, which is not a policy annotation", field.Name, name)
		}
		printed = append(printed, prefix+name)
	}
	for _, a := range table {
		if a.setPolicy != nil && !slices.Contains(printed, a.name) {
			t.Errorf("no policy field prints as %s", a.name)
		}
	}
}

func TestPolicyPrintsAsItsAnnotations(t *testing.T) {
	for _, settings := range []string{
		"",
		"num-retries=0, outlier-detection=off",
		"retry-on=reset,unavailable, num-retries=3, retry-budget=50%, max-requests=7, connect-timeout=2s, " +
			"keepalive-interval=1m0s, outlier-detection=4, wait-for-ready=1.5s",
		"load-balancer=round-robin, slow-start=30s",
		"load-balancer=hash:x-user",
		"hedge-delay=20ms, idempotent-methods=a.A/Get,b.B/*",
	} {
		var values Values
		for setting := range strings.SplitSeq(settings, ", ") {
			name, text, _ := strings.Cut(setting, "=")
			values.Set(prefix+name, text)
		}
		var pod nodecache.Common
		values.ReadPod(&pod, nil)
		if got := pod.Policy.String(); got != settings || pod.Ignored != nil {
			t.Errorf("policy %q, ignored %q; want %q", got, pod.Ignored, settings)
		}
	}
}

func TestConflictingSettingsDisableHedging(t *testing.T) {
	for name, value := range map[string]string{LoadBalancer: "hash:x-user", WaitForReady: "5s", NumRetries: "0"} {
		pod := ParsePod("shop", map[string]string{name: value, HedgeDelay: "20ms"})
		want := ParsePod("shop", map[string]string{name: value}).Policy
		if !pod.Policy.Equal(want) || len(pod.Ignored) != 1 || !strings.Contains(pod.Ignored[0], name) {
			t.Errorf("with %s: policy %q, ignored %q", name, pod.Policy, pod.Ignored)
		}
	}
}
