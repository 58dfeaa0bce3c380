//go:build integration

package sources_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestBrokenEditKeepsTheLastGoodState(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	web, _ := w.Serve("web-1-a", []string{"shop.Web"})
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/shop.Web")
	c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(web))

	for _, broken := range []string{"", "kind: [", "{", "- a\n", testbed.PodWithoutUID} {
		w.WriteText(broken)
		rig.Eventually(t, testbed.Timeout, func() error {
			st := a.Status()
			if !strings.Contains(st.Source.Error, w.Path) || !st.Source.Synced {
				return fmt.Errorf("after the edit %q the status has the source %+v", broken, st.Source)
			}
			return nil
		})
	}
	if strings.Count(a.Status().Source.Error, "\n") != 0 {
		t.Errorf("the error spans lines: %q", a.Status().Source.Error)
	}
	// StaleSeconds counts from the first broken edit.
	first := a.Status().Source.StaleSeconds
	rig.Eventually(t, testbed.Timeout, func() error {
		if now := a.Status().Source.StaleSeconds; now <= first {
			return fmt.Errorf("stale for %d s, was %d s", now, first)
		}
		return nil
	})
	if err := os.Remove(w.Path); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		if e := a.Status().Source.Error; !strings.Contains(e, "no such file") {
			return fmt.Errorf("without the file the status has the error %q", e)
		}
		return nil
	})
	if st := a.Status(); st.Pods != 1 || st.Gate != "open" || st.Source.StaleSeconds <= first {
		t.Errorf("status: %+v", st)
	}
	a.WaitReady()
	if got := c.Removals(); len(got) != 0 {
		t.Errorf("removed: %v", got)
	}

	cart, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	c.WaitResources(xds.Cluster, "prod/shop.Cart", "prod/shop.Web")
	c.MustSubscribe(xds.Endpoint, "prod/shop.Cart")
	c.WaitEndpoints("prod/shop.Cart", testbed.AddressOf(cart))
	if src := a.Status().Source; src.Error != "" || src.StaleSeconds != 0 {
		t.Errorf("after a good edit the status has the source %+v", src)
	}
}

func TestEmptyManifestRemovesAllPods(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/shop.Web")
	c.WaitResources(xds.Endpoint, "prod/shop.Web")
	w.WriteText("apiVersion: v1\nkind: List\nitems: []\n")
	c.WaitEndpoints("prod/shop.Web")
	// The services of an owner stay known for a while after its last pod, so the cluster stays.
	c.WaitResources(xds.Cluster, "prod/shop.Web")
	if st := a.Status(); st.Pods != 0 || st.Source.Error != "" {
		t.Errorf("status: %+v", st)
	}
	if owners := a.Owners(); len(owners) != 0 {
		t.Errorf("owners: %+v", owners)
	}
}

func TestFilesOfADirectoryAreMerged(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	dir := filepath.Dir(w.Path)
	web, _ := w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	other := &testbed.Manifest{T: t, Path: filepath.Join(dir, "more.yaml")}
	cart, _ := other.Serve("cart-1-a", []string{"shop.Cart"})
	other.Write()
	if err := os.WriteFile(filepath.Join(dir, "notes.txt"), []byte("kind: ["), 0o644); err != nil {
		t.Fatal(err)
	}
	a := s.StartAgent(t, "--source", "file:"+dir).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/shop.Web", "prod/shop.Cart", "prod/shop.Third")
	c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(web))
	c.WaitEndpoints("prod/shop.Cart", testbed.AddressOf(cart))

	third := &testbed.Manifest{T: t, Path: filepath.Join(dir, "third.yml")}
	p, _ := third.Serve("third-1-a", []string{"shop.Third"})
	third.Write()
	c.WaitEndpoints("prod/shop.Third", testbed.AddressOf(p))
	if err := os.Remove(third.Path); err != nil {
		t.Fatal(err)
	}
	c.WaitEndpoints("prod/shop.Third")

	other.WriteText("{")
	rig.Eventually(t, testbed.Timeout, func() error {
		if e := a.Status().Source.Error; !strings.Contains(e, other.Path) {
			return fmt.Errorf("the status has the error %q, want one that names %s", e, other.Path)
		}
		return nil
	})
	c.WaitEndpoints("prod/shop.Cart", testbed.AddressOf(cart))
}

func TestEndpointsFollowEditsOfTheManifest(t *testing.T) {
	t.Parallel()
	for _, delta := range []bool{true, false} {
		t.Run(fmt.Sprintf("delta=%v", delta), func(t *testing.T) {
			t.Parallel()
			w, s := testbed.NewManifest(t), testbed.NewNode(t)
			one, _ := w.Serve("web-1-a", []string{"shop.Web"})
			s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
			c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: delta})
			c.MustSubscribe(xds.Cluster)
			c.WaitResources(xds.Cluster, "prod/shop.Web")
			c.MustSubscribe(xds.Endpoint, "prod/shop.Web")
			c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(one))

			// The pods of one owner serve on the same port.
			port := int(one.Spec.Containers[0].Ports[0].ContainerPort)
			two := w.Add(testbed.NewPod("web-1-b", testbed.NextAddr(), port))
			w.Write()
			c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(one), testbed.AddressOf(two))
			// One edit replaces both pods by a new one, at the address of the second.
			w.Remove(two)
			same := w.Add(testbed.NewPod("web-1-c", two.Status.PodIP, port))
			w.Remove(one)
			w.Write()
			c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(same))
			// The next pod has the same name and another address.
			w.Remove(same)
			again := testbed.NewPod("web-1-c", one.Status.PodIP, port)
			again.UID = "uid-again"
			w.Add(again)
			w.Write()
			c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(again))
			// A pod that is not Ready is no endpoint, nor is one that has failed.
			again.Status.Conditions[0].Status = corev1.ConditionFalse
			w.Write()
			c.WaitEndpoints("prod/shop.Web")
			again.Status.Conditions[0].Status = corev1.ConditionTrue
			w.Write()
			c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(again))
			again.Status.Phase, again.Status.PodIP, again.Status.PodIPs = corev1.PodFailed, "", nil
			w.Write()
			c.WaitEndpoints("prod/shop.Web")
			// Nothing else changed for the client.
			if n := len(c.ReceivedOf(xds.Cluster)); n != 1 {
				t.Errorf("%d responses of clusters, want 1", n)
			}
			if got := c.Removals(); len(got) != 0 {
				t.Errorf("removed: %v", got)
			}
		})
	}
}

func TestOnlyPodThatFlapsIsCollectedOnce(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	pod, _ := w.Serve("web-1-a", []string{"shop.Web"}, r.ServerOption())
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/shop.Web")
	c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(pod))
	for range 3 {
		w.Remove(pod)
		w.Write()
		c.WaitEndpoints("prod/shop.Web")
		if s := a.Services(); len(s) != 1 || len(s[0].Endpoints) != 0 {
			t.Errorf("services without the pod: %+v", s)
		}
		w.Add(pod)
		w.Write()
		c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(pod))
	}
	// The collect of another owner comes after any that the flaps could have caused.
	other, _ := w.Serve("cart-1-a", []string{"shop.Cart"}, r.ServerOption())
	w.Write()
	c.MustSubscribe(xds.Endpoint, "prod/shop.Cart")
	c.WaitEndpoints("prod/shop.Cart", testbed.AddressOf(other))
	if n := r.Streams(); n != 2 {
		t.Errorf("%d reflection streams, want one for each of two owners", n)
	}
	if got := c.Removals(); slices.ContainsFunc(got, func(s string) bool { return strings.HasSuffix(s, "shop.Web") }) {
		t.Errorf("removed: %v", got)
	}
}

// A script may write the manifest and immediately run a command. The agent then rereads the file before responding.
func TestServicesIncludeTheLatestEditOfTheFile(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	declare := func(id, service string) {
		p := testbed.NewPod(id, "127.0.0.1", 50051)
		p.Annotations = map[string]string{"fingerpost.dev/services": "50051=" + service}
		w.Add(p)
		w.Write()
	}
	declare("web-0-a", "shop.Web0")
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	for i := 1; i <= 5; i++ {
		service := fmt.Sprint("shop.Web", i)
		declare(fmt.Sprintf("web-%d-a", i), service)
		if i%2 == 0 {
			s.StartWait(t, "--service", service, "--timeout", "1ms").CheckEnd(0, "")
		} else if got := a.Services(); len(got) != i+1 {
			t.Errorf("after %s was written there are %d services", service, len(got))
		}
	}
}
