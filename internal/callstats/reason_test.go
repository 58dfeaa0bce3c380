package callstats

import (
	"encoding/json"
	"testing"
)

func TestReportsWithoutCodesHaveTheSameReasons(t *testing.T) {
	reasons := []Reason{{}, NoEndpoint("shop/cart"), {Code: ReasonConnectionRefused}}
	for _, f := range Flags {
		if f.Reason != "" {
			reasons = append(reasons, Reason{Code: f.Reason}, Reason{f.Reason, "no route to host"})
		}
	}
	for _, r := range Rejections {
		reasons = append(reasons, Reason{Code: r.Reason})
	}
	for _, want := range reasons {
		current := Outcome{Total: 1}
		current.SetReason(want)
		var sum Sum
		sum.Add(&Row{Outcomes: []Outcome{{Reason: current.Reason, Total: 1}, current}})
		if len(sum.Outcomes) != 1 || sum.Outcomes[0].Why() != want || sum.Outcomes[0].ReasonCode != want.Code {
			t.Errorf("%#v from an old and a new agent: got %+v", want, sum.Outcomes)
		}
	}
}

func TestReasonIsDecodedFromAnyRelease(t *testing.T) {
	for _, c := range []struct {
		json string
		code ReasonCode
		text string
	}{
		{`{}`, "", ""},
		{`{"reason":"the caller gave up"}`, ReasonClientCanceled, "canceled by client"},
		{`{"reason":"nothing is known to serve it"}`, ReasonNoCluster, "unknown destination"},
		{`{"reason":"Service a/b has no ready endpoint"}`, ReasonNoReadyEndpoint, "Service a/b has no ready endpoint"},
		{`{"reason":"ignored","reason_code":"route_timeout","reason_detail":"x"}`, ReasonRouteTimeout, "route timeout: x"},
		{`{"reason":"new: x","reason_code":"future","reason_detail":"x"}`, "future", "new: x"},
		{`{"reason":"never released"}`, ReasonOther, "never released"},
	} {
		var call Call
		if err := json.Unmarshal([]byte(c.json), &call); err != nil {
			t.Fatal(err)
		}
		if got := call.Why(); got.Code != c.code || got.String() != c.text {
			t.Errorf("%s: got %s (%s), want %s (%s)", c.json, got.Code, got, c.code, c.text)
		}
	}
}
