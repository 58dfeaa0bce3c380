package callstats_test

import (
	"math"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestRowsOfAllNodesAreSummed(t *testing.T) {
	row := func(caller, method string, outcomes ...callstats.Outcome) callstats.Row {
		return callstats.Row{Caller: callstats.Party{Namespace: "shop", Workload: caller}, Method: method, Outcomes: outcomes}
	}
	ok, refused := callstats.Outcome{Status: "OK", Total: 90, Minute: 9}, callstats.Outcome{Status: "UNAVAILABLE", ReasonCode: "future", Reason: "connection refused", Total: 10, Minute: 1}
	gaveUp := callstats.Outcome{Status: "CANCELLED", Total: 1, Minute: 1}
	sums := callstats.Group([]callstats.Report{
		{Rows: []callstats.Row{row("Deployment/web", "shop.v1.Cart/Get", ok, refused)}},
		{Rows: []callstats.Row{row("Deployment/app", "shop.v1.Cart/Get", ok, gaveUp), row("Deployment/app", "shop.v1.Cart/Put", refused)}},
	}, func(r *callstats.Row) string { return r.Method })
	get := sums["shop.v1.Cart/Get"]
	if get.Minute != 20 || get.Failed != 1 || get.Total != 191 || get.TotalFailed != 10 || len(get.Outcomes) != 3 || get.Outcomes[0].Total != 180 {
		t.Errorf("%+v", get)
	}
	if rate, _ := get.SuccessRate(); math.Abs(rate-18.0/19) > 1e-9 {
		t.Errorf("success rate %v", rate)
	}
	put := sums["shop.v1.Cart/Put"]
	if rate, _ := put.SuccessRate(); rate != 0 {
		t.Errorf("%+v", put)
	}
}

func TestQuantilesAreThoseOfPrometheus(t *testing.T) {
	var l callstats.Latency
	if got := l.Quantile(0.5); got != 0 {
		t.Errorf("without calls %v", got)
	}
	buckets := make([]uint64, len(callstats.Bounds)+1)
	buckets[0], buckets[3], buckets[len(buckets)-1] = 50, 40, 10 // to 0.6 ms, 2 to 5 ms, beyond all bounds
	l.Add(callstats.Latency{Buckets: buckets, Seconds: 3})
	for q, want := range map[float64]float64{0.25: 0.0003, 0.5: 0.0006, 0.7: 0.0035, 0.9: 0.005, 0.95: 50, 1: 50} {
		if got := l.Quantile(q); math.Abs(got-want) > 1e-9 {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	if buckets[0] = 0; l.Count() != 100 {
		t.Error("the sum shares its buckets")
	}
}

func TestAnswersOfServersDoNotLowerTheSuccessRate(t *testing.T) {
	for status, want := range map[string][2]bool{ // error for the caller, failure
		"OK": {false, false}, "CANCELLED": {false, false}, "NOT_FOUND": {true, false}, "UNAVAILABLE": {true, true},
		"HTTP 200": {false, false}, "HTTP 302": {false, false}, "HTTP 404": {true, false}, "HTTP 503": {true, true},
	} {
		c := callstats.Call{Status: status}
		if got := [2]bool{c.Failed(), callstats.IsFailure(status)}; got != want {
			t.Errorf("%s: %v, want %v", status, got, want)
		}
	}
}

func TestCauseSaysWhoseMatterAFailedCallIs(t *testing.T) {
	at := callstats.Call{Status: "UNAVAILABLE", Address: "10.0.0.7:50051", Callee: callstats.Party{Namespace: "shop", Pod: "cart-a"}}
	for reason, want := range map[callstats.ReasonCode]string{
		"":                                "the service: 10.0.0.7:50051 (pod shop/cart-a) returned UNAVAILABLE; see the server's logs",
		callstats.ReasonOf("UF"):          "the network: failed to connect to 10.0.0.7:50051 (pod shop/cart-a)",
		callstats.ReasonConnectionRefused: "the service: nothing is listening on 10.0.0.7:50051 (pod shop/cart-a)",
		callstats.ReasonOf("UC"):          "the service: 10.0.0.7:50051 (pod shop/cart-a) ended the call without a response",
		callstats.ReasonOf("UR"):          "the service: ",
		callstats.ReasonOf("UPE"):         "the service: ",
		callstats.ReasonOf("UMSDR"):       "the service: ",
		callstats.ReasonOf("SI"):          "the service: ",
		callstats.ReasonOf("UT"):          "the configuration: ",
		callstats.ReasonOf("UO"):          "the configuration: ",
		callstats.ReasonOf("OM"):          "the proxy: ",
		callstats.ReasonOf("LH"):          "the proxy: ",
		callstats.ReasonOf("NFCF"):        "the proxy: ",
	} {
		call := at
		if call.ReasonCode = reason; !strings.HasPrefix(call.Cause(), want) {
			t.Errorf("%q: %q, want %q…", reason, call.Cause(), want)
		}
	}
	toClusterIP := callstats.Call{Address: "10.96.0.7:80", Service: "shop/cart", ReasonCode: callstats.ReasonOf("UF")}
	if cause := toClusterIP.Cause(); !strings.Contains(cause, "10.96.0.7:80 (Service shop/cart)") {
		t.Errorf("a call to a ClusterIP: %q", cause)
	}
	nowhere := callstats.Call{Status: "UNIMPLEMENTED", ReasonCode: callstats.ReasonOf("NC")}
	if cause := nowhere.Cause(); cause != "" {
		t.Errorf("a call that reached no endpoint: %q", cause)
	}
}

func TestCallTagKeepsWhatCallersWrite(t *testing.T) {
	for _, tag := range []callstats.CallTag{
		{},
		{Code: "0", Owner: "shop/cart-7d9c5", Cluster: "shop/shop.v1.Cart", Path: "/shop.v1.Cart/Get"},
		{Code: "14", Flags: "URX,UF", Path: "/a|b|/c"},
	} {
		if got := callstats.ParseCallTag(tag.String()); got != tag {
			t.Errorf("%+v became %+v", tag, got)
		}
	}
	if got := callstats.ParseCallTag("0|-|x"); got != (callstats.CallTag{Code: "0", Owner: "x"}) {
		t.Errorf("a tag without flags is %+v", got)
	}
}

func TestCallsWithoutAnEndpointDoNotCountAsPlaintext(t *testing.T) {
	for reason, want := range map[callstats.ReasonCode]float64{
		callstats.ReasonNoReadyEndpoint: 1,
		callstats.ReasonOf("UH"):        1,
		callstats.ReasonOf("NC"):        1,
		callstats.ReasonOf("NR"):        1,
		callstats.ReasonOf("UC"):        0.75,
		"":                              0.75,
	} {
		var s callstats.Sum
		s.Add(&callstats.Row{Encrypted: true, Outcomes: []callstats.Outcome{{Status: "OK", Minute: 30}}})
		s.Add(&callstats.Row{Outcomes: []callstats.Outcome{{Status: "UNAVAILABLE", ReasonCode: reason, Minute: 10}}})
		if got := s.EncryptedShare(); got != want {
			t.Errorf("reason %q: encrypted share is %v, want %v", reason, got, want)
		}
	}
}
