//go:build integration

package commands_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// If an image tag moves during a rollout, pods of one owner run different images.
func TestPodsOfOneOwnerWithDifferentImagesGetOnlyCallsThatTheyServe(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	run := func(p *corev1.Pod, image string) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", ImageID: "example/app@sha256:" + image}}
	}
	old, first := w.Serve("web-1-a", []string{"shop.Both", "shop.Old"})
	fresh, _ := w.Serve("web-1-b", []string{"shop.Both", "shop.New"})
	run(old, "1")
	run(fresh, "2")
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	podsOf := func(service string) (pods []string) {
		for _, s := range a.Services() {
			if s.Name == service {
				for _, e := range s.Endpoints {
					pods = append(pods, e.Pod)
				}
			}
		}
		return pods
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		for service, want := range map[string][]string{
			"shop.Both": {"prod/web-1-a", "prod/web-1-b"}, "shop.Old": {"prod/web-1-a"}, "shop.New": {"prod/web-1-b"},
		} {
			if got := podsOf(service); !slices.Equal(got, want) {
				return fmt.Errorf("%s at %v, want %v", service, got, want)
			}
		}
		return nil
	})
	owner := testbed.CheckKeys(t, "owner", testbed.CheckList(t, "owners", testbed.QueryJSON(t, a, "diagnostics", "owners"), 1)[0],
		"key", "namespace", "name", "workload", "knowledge", "origin", "services", "pods", "reason", "variants", "added", "dropped", "previous")
	variant := testbed.CheckKeys(t, "variant", testbed.CheckList(t, "variants", owner["variants"], 1)[0], "images", "pods", "services")
	if owner["knowledge"] != "known" || variant["images"] == "" {
		t.Errorf("owner %v", owner)
	}
	if out := a.Run("explain", "pod", "-o", "wide", "prod/web-1-b"); !strings.Contains(out, "serves shop.Both, shop.New") || strings.Contains(out, "shop.Old") {
		t.Errorf("explain says\n%s", out)
	}

	// The first pod starts serving different services without a rollout.
	first.Stop()
	again, err := demo.StartSample("web-1-a", first.Addr(), []string{"shop.Both", "shop.Late"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(again.Stop)
	for range 2 { // each rediscovery queries one pod
		row := testbed.CheckKeys(t, "row", testbed.CheckList(t, "rows", testbed.QueryJSON(t, a, "diagnostics", "rediscover", "prod/web"), 1)[0], "owner", "report")
		if report := testbed.CheckKeys(t, "report", row["report"], "result", "pod", "detail"); report["result"] != "known" {
			t.Errorf("report %v", report)
		}
	}
	if got := podsOf("shop.Late"); !slices.Equal(got, []string{"prod/web-1-a"}) {
		t.Errorf("shop.Late at %v", got)
	}
	if got := podsOf("shop.Old"); len(got) > 0 {
		t.Errorf("shop.Old at %v", got)
	}
}

func TestRecollectPrintsItsResult(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Add(testbed.NewPod("dead-1-a", testbed.NextAddr(), 1))
	quiet := w.Add(testbed.NewPod("quiet-1-a", testbed.NextAddr(), 1))
	quiet.Spec.Containers[0].Ports[0].Name = "http"
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()

	for _, name := range []string{"uid-web-1/1", "prod/web-1", "prod/web", "prod/ReplicaSet/web"} {
		out := a.Run("diagnostics", "rediscover", name)
		if !strings.Contains(out, "known") || !strings.Contains(out, "prod/web-1-a") || !strings.Contains(out, "shop.Web") {
			t.Errorf("recollect %s says\n%s", name, out)
		}
	}
	checkFails := func(name, why string) {
		t.Helper()
		_, errs, code := testbed.RunCommand(t, "diagnostics", "rediscover", name, "--admin-socket", s.AdminSocket)
		if code != 1 || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, why) {
			t.Errorf("recollect %s: exit %d, %q; want 1 and %q", name, code, errs, why)
		}
	}
	checkFails("prod/web", "limit of 5 connections per hour") // one at agent startup, four by rediscovery
	checkFails("prod/dead", "refused")
	checkFails("prod/quiet", "no port is marked as gRPC")
	checkFails("prod/none", "revision prod/none not found")
	checkFails("other/web", "revision other/web not found")
	testbed.CheckRefused(t, 2, "NAMESPACE/NAME", nil, "diagnostics", "rediscover", "web")
	testbed.CheckRefused(t, 2, "", nil, "diagnostics", "rediscover")
	testbed.CheckRefused(t, 2, "--output", nil, "diagnostics", "rediscover", "prod/web", "-o", "xml")
	testbed.CheckRefused(t, 1, "no agent at", nil, "diagnostics", "rediscover", "prod/web", "--admin-socket", s.AdminSocket+".none")
}
