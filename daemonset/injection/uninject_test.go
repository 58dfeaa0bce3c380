package injection_test

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

func uninject(t testing.TB, in []byte) ([]byte, []injection.Outcome) {
	t.Helper()
	out, outcomes, err := injection.Uninject([]injection.File{{Data: in}})
	if err != nil {
		t.Fatalf("%v, of\n%s", err, in)
	}
	return out, outcomes
}

// checkUninject checks that uninject returns the same objects for a manifest before and after injection.
func checkUninject(t testing.TB, before, after []byte) {
	t.Helper()
	a, _ := uninject(t, before)
	b, _ := uninject(t, after)
	want, err := decodeObjects(a)
	if err != nil {
		return // kubectl cannot parse either
	}
	got := objects(t, b)
	if len(want) != len(got) {
		t.Fatalf("%d objects, want %d", len(got), len(want))
	}
	for i := range want {
		if x, y := clean(want[i]), clean(got[i]); !reflect.DeepEqual(x, y) {
			want, _ := json.Marshal(x)
			got, _ := json.Marshal(y)
			t.Fatalf("uninjected it is\n%s\nwant\n%s", got, want)
		}
	}
}

func TestUninjectIsTheInverseOfInject(t *testing.T) {
	for name, in := range files(t, "inject/*.[yj]*") {
		for _, o := range []injection.Options{{}, {Mode: injection.GRPC}, {Connection: injection.TLS}, {Mode: injection.GRPC, Connection: injection.TLS}} {
			t.Run(filepath.Base(name)+" "+o.Mode+o.Connection, func(t *testing.T) {
				inject := func(in []byte, o injection.Options) []byte {
					out, _, err := injection.Manifests(in, o)
					if err != nil {
						t.Fatal(err)
					}
					return out
				}
				injected := inject(in, o)
				checkUninject(t, in, injected)
				out, outcomes := uninject(t, injected)
				if bytes.Contains(out, []byte(injection.Volume)) || bytes.Contains(out, []byte("FINGERPOST_")) {
					t.Errorf("something is left:\n%s", out)
				}
				for _, w := range outcomes {
					if (w.Mode == "") != (w.Reason == "not injected") && !strings.HasPrefix(w.Reason, "unsupported kind") && !strings.HasPrefix(w.Reason, "no ") {
						t.Errorf("%+v", w)
					}
				}
				// Output of the YAML encoder survives a round trip byte for byte.
				o.Mode = injection.GRPC // hostNetwork pods have lost their label and cannot have a sidecar
				if again, _ := uninject(t, inject(out, o)); !bytes.Equal(again, out) {
					t.Errorf("got\n%s\nwant\n%s", again, out)
				}
			})
		}
	}
}

func TestUninjectLeavesWhatOthersAdded(t *testing.T) {
	in := []byte(`apiVersion: apps/v1
kind: Deployment
metadata:
  name: web # the shop's
spec:
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: cache
      labels:
        app: web
    spec:
      initContainers:
      - name: migrate
        image: app
      containers:
      - name: app
        image: app
        env:
        - name: GRPC_XDS_BOOTSTRAP_CONFIG
          value: mine
        volumeMounts:
        - name: cache
          mountPath: /cache
      volumes:
      - name: cache
        emptyDir: {}
---
apiVersion: v1
kind: Pod
metadata: {name:   never,   labels: {fingerpost.dev/inject: "false"}}
spec: {containers: [{name: app, image: app}]}
`)
	if out, outcomes := uninject(t, in); !bytes.Equal(out, in) || outcomes[0].Reason != "not injected" {
		t.Errorf("not injected, and comes out as\n%s\n%+v", out, outcomes)
	}
	injected, _, err := injection.Manifests(in, injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	out, outcomes := uninject(t, injected)
	if !bytes.Equal(out, in) {
		t.Errorf("got\n%s\nwant\n%s", out, in)
	}
	const want = "container fingerpost-envoy, volume fingerpost-sockets, label fingerpost.dev/inject, " +
		"volume entry in annotation cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
	if o := outcomes[0]; o.Mode != injection.Envoy || o.Reason != want {
		t.Errorf("%+v", o)
	}
}

// A remaining workload or namespace label would make the API server inject the pods again.
func TestUninjectKeepsTheAPIServerFromInjectingAgain(t *testing.T) {
	out, outcomes := uninject(t, []byte(`apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: shop
  annotations: {fingerpost.dev/inject-template: envoy}
  labels: {fingerpost.dev/inject: envoy}
spec:
  template:
    metadata: {labels: {app: web, fingerpost.dev/inject: envoy}}
    spec: {containers: [{name: app, image: app}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {fingerpost.dev/inject: envoy}}
`))
	if n := bytes.Count(out, []byte("fingerpost.dev/")); n != 1 {
		t.Errorf("%d labels and annotations are left, want that of the namespace:\n%s", n, out)
	}
	if w := outcomes[0]; w.Mode != injection.Envoy || !strings.Contains(w.Warnings, "Namespace shop has the fingerpost.dev/inject label") {
		t.Errorf("%+v", w)
	}
}
