package injection_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestInjectCopiesTheLabelForTLSAndUninjectRemovesIt(t *testing.T) {
	const deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web%s}\nspec: {template: {spec: {containers: [{name: app, image: app}]}}}\n"
	injected, _, err := injection.Manifests(fmt.Appendf(nil, deployment, ", labels: {fingerpost.dev/tls: strict}"), injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if mode := kube.Convert(podOf(t, objects(t, injected)[0])).TLS; mode != nodecache.TLSStrict {
		t.Errorf("agents see the mode %v", mode)
	}
	if again, _, err := injection.Manifests(injected, injection.Options{}); err != nil || !slices.Equal(again, injected) {
		t.Errorf("injected again: %v\n%s", err, again)
	}
	out, _, err := injection.Uninject([]injection.File{{Data: injected}})
	if err != nil || !reflect.DeepEqual(objects(t, out), objects(t, fmt.Appendf(nil, deployment, ""))) {
		t.Errorf("%v\n%s", err, out)
	}
}
