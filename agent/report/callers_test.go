package report_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// described is info with the methods of each service.
func described(services ...nodecache.Service) *nodecache.Info {
	i := info(nodecache.PortServes)
	i.Ports[0].Services = services
	return i
}

func TestEventOfDroppedMethodsHidesCallersOfOtherNamespaces(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.history = callhistory.New()
		for _, namespace := range []string{"ads", "bank"} {
			w.history.Use(callstats.Party{Namespace: namespace, Workload: "Deployment/secret"},
				callstats.Party{Namespace: "prod", Workload: "Deployment/web"}, "shop.Cart/Old", time.Now())
		}
		w.addCollected(pod("a", "1"), described(nodecache.Service{Name: "shop.Cart", Methods: []string{"Get", "Old"}}))
		w.startWatcher().checkEvents()
		w.addCollected(pod("b", "1"), described(nodecache.Service{Name: "shop.Cart", Methods: []string{"Get"}}))
		w.checkEvents("CalledMethodsDropped ReplicaSet/web-b shop.Cart/Old (called by another namespace)")
	})
}

func TestCallersOfDroppedMethodsAreNamed(t *testing.T) {
	runInBubble(t, func(w *watcherTest) {
		w.history = callhistory.New()
		use := func(caller, method string) {
			w.history.Use(callstats.Party{Namespace: "prod", Workload: caller}, callstats.Party{Namespace: "prod", Workload: "Deployment/web"}, method, time.Now())
		}
		use("CronJob/yearly", "shop.Cart/Old")
		time.Sleep(30 * 24 * time.Hour)
		use("Deployment/app", "shop.Cart/Old")
		use("Deployment/app", "shop.Cart/Get")
		use("Deployment/ops", "shop.Admin/Reset")

		w.addCollected(pod("a", "1"), described(nodecache.Service{Name: "shop.Admin", Undescribed: true}, nodecache.Service{Name: "shop.Cart", Methods: []string{"Get", "Old", "Unused"}}))
		w.startWatcher().checkEvents()
		w.addCollected(pod("b", "1"), described(nodecache.Service{Name: "shop.Cart", Methods: []string{"Get", "New"}}))
		w.checkEvents(
			"CalledMethodsDropped ReplicaSet/web-b shop.Admin/Reset (called by prod/Deployment/ops), shop.Cart/Old (called by prod/Deployment/app)",
			"ServicesDropped ReplicaSet/web-b shop.Admin",
		)
		b := w.dir.Owner(ownerKey("b"))
		if got := report.CallersOf(w.history, b, w.watcher.Change(b.Key)); len(got) != 2 {
			t.Errorf("callers %v", got)
		}
		w.dir.UpsertPod(pod("b", "2"))
		w.checkEvents() // once

		// What is not known was not dropped.
		w.addCollected(pod("c", "1"), described(nodecache.Service{Name: "shop.Cart", Undescribed: true}))
		w.checkEvents()
		if got := fmt.Sprint(w.watcher.Change(ownerKey("c")).DroppedMethods); got != "[]" {
			t.Errorf("dropped %s", got)
		}
	})
}
