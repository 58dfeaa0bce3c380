package calls_test

import (
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// addService adds a Service of the namespace shop with endpoints for the pods.
func (n *node) addService(name string, isReady bool, pods ...string) {
	n.store.UpsertService(&nodecache.KubeService{UID: name, Namespace: "shop", Name: name, Type: "ClusterIP", Selects: true, Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}}})
	slice := &nodecache.EndpointSlice{UID: name, Namespace: "shop", Name: name, Service: name, Ports: []nodecache.EndpointPort{{Name: "grpc", Port: 50051}}}
	for _, pod := range pods {
		slice.Endpoints = append(slice.Endpoints, nodecache.Endpoint{Pod: pod + "-5f6b8-1", Ready: isReady, Serving: isReady})
	}
	n.store.UpsertSlice(slice)
}

// toService returns a call of Get that was sent to a Service's ClusterIP.
func toService(name string, took time.Duration, timeout, status string, flags *accesslog.ResponseFlags) *accesslog.HTTPAccessLogEntry {
	e := entry(took, timeout, status, flags)
	e.CommonProperties.UpstreamCluster = "backend/shop/" + name + "/80"
	e.CommonProperties.UpstreamRemoteAddress = &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{Address: "10.96.0.1", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 80}}}}
	return e
}

func TestCallsThatReachNoPodAreThoseOfTheWorkloadBehindTheService(t *testing.T) {
	n := newNode(t)
	n.addService("cart", true, "cart")
	n.addService("both", true, "cart", "app")
	n.addService("starting", false, "cart")
	n.addService("empty", true)
	n.addService("rolling", true, "cart", "not-yet-known")
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	cart := callstats.Party{Namespace: "shop", Workload: "Deployment/cart"}
	failed := callstats.Reason{Code: callstats.ReasonConnectionFailed}
	for service, want := range map[string]struct {
		callee callstats.Party
		reason callstats.Reason
	}{
		"cart":     {cart, failed},
		"rolling":  {cart, failed},
		"both":     {callstats.Party{}, failed},
		"starting": {cart, callstats.NoEndpoint("shop/starting")},
		"empty":    {callstats.Party{}, callstats.NoEndpoint("shop/empty")},
	} {
		e.service = service
		method := "shop.v1." + service + "/" + callstats.MethodOther
		e.flush(5*time.Second, series{"/shop.v1." + service + "/Get", "14", "UO,UF", 3, 3})
		a.waitTotal(method, "UNAVAILABLE", 3)
		for _, r := range a.Report().Rows {
			if r.Method != method {
				continue
			}
			outcome := callstats.Outcome{Status: "UNAVAILABLE", Total: 3, Minute: 3}
			outcome.SetReason(want.reason)
			if r.Callee != want.callee || len(r.Outcomes) != 1 || r.Outcomes[0] != outcome || r.LastFailure.IsZero() {
				t.Errorf("%s: %+v", service, r)
			}
		}
		n.log(a, e.pod, toService(service, time.Millisecond, "", "14", &accesslog.ResponseFlags{UpstreamConnectionFailure: true}))
		recent, _ := a.Recent(time.Minute)
		if c := recent[len(recent)-1]; c.Callee != want.callee || c.Why() != want.reason || c.Address != "10.96.0.1:80" {
			t.Errorf("%s: %+v", service, c)
		}
	}
	n.log(a, "shop/web-5f6b8-1", toService("empty", time.Second, "1S", "4", &accesslog.ResponseFlags{}))
	recent, _ := a.Recent(time.Minute)
	if c := recent[len(recent)-1]; c.Status != "DEADLINE_EXCEEDED" || c.Why() != callstats.NoEndpoint("shop/empty") {
		t.Errorf("%+v", c)
	}
	// Alerts use the flags to distinguish circuit breaking from Services without endpoints.
	for _, line := range strings.Split(a.metrics(), "\n") {
		if strings.HasPrefix(line, "grpc_client_calls_total") {
			isEmpty := strings.Contains(line, `"shop/empty"`) || strings.Contains(line, `"shop/starting"`)
			if strings.Contains(line, `response_flags="UH"`) != isEmpty || strings.Contains(line, `response_flags="UO,UF"`) == isEmpty || !strings.HasSuffix(line, " 3") {
				t.Error(line)
			}
		}
	}
}

func TestCallsToAPodThatIsGoneKeepItsWorkload(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	e.connect(a)
	e.address = "10.0.0.99:50051"
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
	e.flush(10*time.Second, series{"/" + get, "0", "", 1, 0}, series{"/" + get, "14", "", 2, 2})
	a.waitTotal(get, "UNAVAILABLE", 2)
	for _, row := range a.Report().Rows {
		if row.Callee.Workload != "Deployment/cart" {
			t.Errorf("calls with the outcomes %v are attributed to %+v", row.Outcomes, row.Callee)
		}
	}
}

func TestReportAfterThePodsDeletionKeepsItsWorkload(t *testing.T) {
	n := newNode(t)
	a, e := n.start(), n.envoy("web")
	n.store.Remove("shop", "web-5f6b8-1")
	e.connect(a)
	e.flush(5*time.Second, series{"/" + get, "0", "", 1, 1})
	a.waitTotal(get, "OK", 1)
	if caller := a.Report().Rows[0].Caller; caller.Workload != "Deployment/web" {
		t.Errorf("the call is attributed to %+v", caller)
	}
}
