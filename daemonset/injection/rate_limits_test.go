//go:build integration

package injection_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// rateLimited sends objects with rate limits to a namespace that has the admission policies.
type rateLimited struct {
	t         *testing.T
	client    dynamic.Interface
	namespace string
}

func newRateLimited(t *testing.T) *rateLimited {
	s := harness.SharedAPIServer(t)
	text, err := injection.Policies(injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	isValidating := func(kind string) bool { return strings.HasPrefix(kind, "Validating") }
	r := &rateLimited{t: t, client: s.Dynamic(t), namespace: createFrom(t, s, text, isValidating)}
	rig.Eventually(t, time.Minute, func() error {
		if r.dryRun(r.object("Pod", "web 5")) == nil {
			return errors.New("the policy is not active")
		}
		return nil
	})
	return r
}

// object returns a pod, or a workload of one of the [kinds].
func (r *rateLimited) object(kind, limits string) *unstructured.Unstructured {
	o := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1",
		"kind":       kind,
		"metadata":   map[string]any{"name": "web"},
		"spec":       map[string]any{"containers": []any{map[string]any{"name": "app", "image": "app"}}},
	}}
	if kind != "Pod" {
		o = (&workloads{t: r.t, kind: kind}).manifest("web", "", "")
	}
	r.setLimits(o, limits)
	return o
}

func (r *rateLimited) setLimits(o *unstructured.Unstructured, limits string) {
	var path []string
	path = append(path, kinds[o.GetKind()].template...)
	path = append(path, "metadata", "annotations", annotations.RateLimits)
	if err := unstructured.SetNestedField(o.Object, limits, path...); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rateLimited) dryRun(o *unstructured.Unstructured) error {
	return dryRunObject(r.t, r.client, r.namespace, o.Object)
}

func (r *rateLimited) expectDenial(err error, want string) {
	r.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		r.t.Errorf("got %v, want a denial with %q", err, want)
	}
}

func TestOnlyNewAndChangedRateLimitsAreDenied(t *testing.T) {
	r := newRateLimited(t)
	const invalid = "100/s\nweb 5/h"
	for _, kind := range []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job", "CronJob"} {
		o := r.object(kind, invalid)
		r.expectDenial(r.dryRun(o), `entry "web 5/h" must be`)

		// A controller may create the object, which then stands for one that was stored before the policy.
		client := resourceOf(r.client, r.namespace, o)
		o.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "v1", Kind: "Owner", Name: "o", UID: "o", Controller: new(true)}})
		o, err := client.Create(t.Context(), o, metav1.CreateOptions{})
		if err != nil {
			t.Fatalf("%s of a controller: %v", kind, err)
		}
		o.SetOwnerReferences(nil)
		if o, err = client.Update(t.Context(), o, metav1.UpdateOptions{}); err != nil {
			t.Fatalf("%s with unchanged rate limits: %v", kind, err)
		}
		if kind == "Job" { // its template is immutable
			continue
		}
		r.setLimits(o, "web 1,000/s")
		_, err = client.Update(t.Context(), o, metav1.UpdateOptions{})
		r.expectDenial(err, `entry "web 1,000/s" must be`)
		r.setLimits(o, "100/s\nweb 5/m")
		if _, err := client.Update(t.Context(), o, metav1.UpdateOptions{}); err != nil {
			t.Errorf("%s with corrected rate limits: %v", kind, err)
		}
	}
	r.expectDenial(r.dryRun(r.object("Pod", "web 5/s, "+r.namespace+"/web * 6/s")), `/web * 6/s" has the same caller and method`)
}

func TestAdmissionDeniesTheRateLimitsThatAgentsIgnore(t *testing.T) {
	r := newRateLimited(t)
	longMethod := func(length int) string { return "a.A/" + strings.Repeat("m", length-len("a.A/")) }
	numbered := func(n int, method string) (text string) {
		for i := range n {
			text += fmt.Sprintf("web-%d %s 1/s\n", i, method)
		}
		return text
	}
	largest := numbered(annotations.MaxRateLimits, longMethod(115))
	largest += strings.Repeat(" ", annotations.MaxRateLimitsBytes-len(largest))
	texts := []string{
		" \r\n,", "batch\n10/s", "web 2/s # was 3/s, 4/s", "web 1/s,200/s", "5/s, * * 6/s", "a /a.A/B 1/s, a a.A/B 2/s",
		"* " + longMethod(255) + " 1/s", "* /" + longMethod(255) + " 1/s",
		"* " + longMethod(256) + " 1/s", "* /" + longMethod(256) + " 1/s",
		largest, largest + " ", strings.Replace(largest, "web-63 ", "web-62 ", 1), strings.Replace(largest, "1/s", "1/h", 1),
		numbered(annotations.MaxRateLimits+1, "*"), strings.Repeat("a,", 4000), strings.Repeat("a ", 4000), strings.Repeat(" ,", 4000),
	}

	// Each list has valid values, and then invalid ones.
	callers := [2][]string{
		{"*", "web", "ops/*", "ops/cli", r.namespace + "/web", "shop/10", "a.b", "5/h", "1a"},
		{"Web", "*/web", "10.0.0.1", "10.0.0.0/8", "5", "5/s", "unlimited", "a.A/Get", "spiffe://a/b", "a/b/c", "-a", "é"},
	}
	methods := [2][]string{
		{"*", "a.A/Get", "/a.A/Get", "a.A/*", "_a/b_1"},
		{"Get", "//a.A/Get", "a./Get", "a.A/", "/*", "1a/Get", "a.A/Get/x", "a.A/Get b"},
	}
	rates := [2][]string{
		{"1/s", "007/sec", "999999/second", "1000000/m", "2/min", "3/minute", "unlimited"},
		{"", "5", "0/s", "1000001/s", "+5/s", "5/h", "1,000/s", "1.5/s", "5/s;", "5 /s", "5/s # x", "5/s // x", "Unlimited"},
	}
	random := testseed.Rand(1, 0)
	pick := func(list ...string) string { return list[random.IntN(len(list))] }
	word := func(values [2][]string) string {
		space := pick(" ", " ", "\t ", "\u00a0", "\v", "\r")
		if random.IntN(8) == 0 {
			return space + pick(values[1]...)
		}
		return space + pick(values[0]...)
	}
	for range 400 {
		text := ""
		for range 1 + random.IntN(3) {
			text += pick("", word(callers), word(callers)+word(methods)) + word(rates) + pick(",", "\n", ", \r\n")
		}
		texts = append(texts, text)
	}

	for _, text := range texts {
		ignored := annotations.ParsePod(r.namespace, map[string]string{annotations.RateLimits: text}).Ignored
		if err := r.dryRun(r.object("Pod", text)); (err != nil) != (len(ignored) > 0) {
			t.Errorf("%.200q: admission returned %v, and agents report %q", text, err, ignored)
		}
	}
}
