//go:build integration

package injection_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestAPIServerAcceptsGeneratedManifestsAfterInjection(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns, client := s.Namespace(t), s.Dynamic(t)
	for seed := range uint64(300) {
		in, o := generated(t, seed)
		out, _, err := injection.Manifests(in, o)
		if lacksRoom(err) {
			continue
		}
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		object := objects(t, out)[0]
		// Pods get defaults that templates do not, so a valid workload can still have invalid pods.
		if _, err = dryRun(s, ns, podOf(t, object)); err == nil && object["kind"] != "Rollout" {
			err = dryRunObject(t, client, ns, object)
		}
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, in)
		}
	}
}

func TestPolicyInjectsGeneratedPods(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkGeneratedPods(t, s, install(t, s))
}

// checkGeneratedPods checks that admission adds the same containers as fingerpost inject, or names the cause.
func checkGeneratedPods(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	plain := s.Namespace(t)
	for seed := range uint64(60) {
		in, _ := generated(t, seed)
		p := podOf(t, objects(t, in)[0])
		admitted, admissionErr := dryRun(s, ns, p)
		// Older API servers derive pod-level requests from the containers before admission, which leaves no room.
		p.Labels[injection.Label] = injection.Never
		p, err := dryRun(s, plain, p)
		if err != nil {
			t.Fatalf("seed %d: the manifest is invalid: %v\n%s", seed, err, in)
		}
		out, _, err := injection.Manifests(in, injection.Options{})
		switch {
		case lacksRoom(admissionErr) && (lacksRoom(err) || !reflect.DeepEqual(p.Spec.Resources, podOf(t, objects(t, in)[0]).Spec.Resources)):
			continue
		case admissionErr != nil || err != nil:
			t.Fatalf("seed %d: admission returned %v, inject returned %v\n%s", seed, admissionErr, err, in)
		}
		want, err := dryRun(s, plain, podOf(t, objects(t, out)[0]))
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, in)
		}
		if a, b := slices.Concat(admitted.Spec.InitContainers, admitted.Spec.Containers), slices.Concat(want.Spec.InitContainers, want.Spec.Containers); !reflect.DeepEqual(a, b) {
			t.Fatalf("seed %d: admission produced\n%s\ninject produced\n%s", seed, bare(admitted), bare(want))
		}
	}
}
