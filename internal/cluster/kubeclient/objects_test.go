package kubeclient_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

type valued struct{ Value string }

func valuedJSON(namespace, name, value string) string {
	return fmt.Sprintf(`{"metadata":{"namespace":%q,"name":%q,"resourceVersion":"8"},"value":%q}`, namespace, name, value)
}

func run(t *testing.T, objects *kubeclient.Objects[valued]) {
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	running.Go(func() { objects.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
}

func TestObjectsFollowEventsAndListAgainAfterEachWatch(t *testing.T) {
	for name, lastEvent := range map[string]string{
		"timeout": "",
		"expired": `{"type":"ERROR","object":{"kind":"Status","status":"Failure","code":410}}`,
		"garbage": `<html>`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var lists atomic.Int32
			c := newClient(t, func(w http.ResponseWriter, r *http.Request) {
				isWatch, version := r.FormValue("watch") != "", r.FormValue("resourceVersion")
				switch {
				case r.FormValue("fieldSelector") != "a=b" || !isWatch && version != "":
					t.Errorf("unexpected request %s", r.URL)
				case !isWatch && lists.Add(1) == 1:
					fmt.Fprintf(w, `{"metadata":{"resourceVersion":"7"},"items":[%s]}`, valuedJSON("shop", "a", "1"))
				case !isWatch:
					fmt.Fprint(w, `{"metadata":{"resourceVersion":"9"},"items":[]}`)
				case version == "7":
					fmt.Fprintf(w, `{"type":"ADDED","object":%s}`, valuedJSON("", "b", "2"))
					fmt.Fprintf(w, `{"type":"MODIFIED","object":%s}`, valuedJSON("shop", "a", "3"))
					fmt.Fprintf(w, `{"type":"DELETED","object":%s}`, valuedJSON("", "b", "2"))
					fmt.Fprint(w, lastEvent)
				default:
					<-r.Context().Done()
				}
			})
			states := make(chan map[string]string, 8)
			var objects *kubeclient.Objects[valued]
			objects = kubeclient.NewObjects[valued](c, "/things", "a=b", func() {
				all, _ := objects.All()
				state := map[string]string{}
				for key, object := range all {
					state[key] = object.Value
				}
				states <- state
			})
			if _, err := objects.All(); !errors.Is(err, kubeclient.ErrNotListed) {
				t.Errorf("before the first list: got %v", err)
			}
			run(t, objects)
			for _, want := range []map[string]string{
				{"shop/a": "1"}, {"shop/a": "1", "b": "2"}, {"shop/a": "3", "b": "2"}, {"shop/a": "3"}, {},
			} {
				if got := <-states; !maps.Equal(got, want) {
					t.Fatalf("got %v, want %v", got, want)
				}
			}
		})
	}
}

func TestObjectsReportAndRetryAFailedList(t *testing.T) {
	var requests atomic.Int32
	retried := make(chan struct{})
	c := newClient(t, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 2 {
			close(retried)
		}
		w.WriteHeader(http.StatusForbidden)
	})
	objects := kubeclient.NewObjects[valued](c, "/things", "", func() { t.Error("a failed list is no change") })
	run(t, objects)
	<-retried
	if _, err := objects.All(); kubeclient.Code(err) != http.StatusForbidden || err.Error() != "/things: 403 Forbidden" {
		t.Errorf("got %v", err)
	}
}
