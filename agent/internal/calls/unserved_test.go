package calls_test

import (
	"fmt"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestCallsThatWaitForAClusterAreReportedOnce(t *testing.T) {
	n, waiting := newNode(t), make(chan string, 10)
	n.tune = func(o *calls.Options) {
		o.Waiting = func(namespace string, services []string) { waiting <- fmt.Sprint(namespace, services) }
	}
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	addOpenCall := func(cluster, path string) {
		tag := callstats.CallTag{Code: "0", Owner: "-", Cluster: cluster, Path: path}
		e.more = append(e.more, &dto.MetricFamily{Name: new(callstats.StatOpenCalls), Metric: []*dto.Metric{{
			Label:   []*dto.LabelPair{{Name: new(callstats.TagCall), Value: new(tag.String())}},
			Counter: &dto.Counter{Value: new(2.0)},
		}}})
	}
	addOpenCall("shop/shop.v1.Cart", "/"+get)
	for i, service := range []string{"shop.v1.Stock", "shop.v1.Mail"} {
		addOpenCall("-", "/"+service+"/Get")
		e.flush(time.Duration(i+1) * callstats.FlushInterval)
		select {
		case got := <-waiting:
			if want := "shop[" + service + "]"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		case <-time.After(soon):
			t.Fatalf("the call to %s was not reported", service)
		}
	}
}
