package callstats

import (
	"encoding/json"
	"testing"
)

func TestEveryReasonIsReportedWithItsCodeAndText(t *testing.T) {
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
		var o Outcome
		o.SetReason(want)
		if o.Why() != want || o.Reason != want.String() || (o.Reason == "") != (want.Code == "") {
			t.Errorf("%#v: got %+v", want, o)
		}
	}
}

func TestOnlyAnUnknownCodeUsesTheReportedText(t *testing.T) {
	for _, c := range []struct {
		json string
		code ReasonCode
		text string
	}{
		{`{}`, "", ""},
		{`{"reason":"ignored","reason_code":"route_timeout","reason_detail":"x"}`, ReasonRouteTimeout, "route timeout: x"},
		{`{"reason":"new: x","reason_code":"future","reason_detail":"x"}`, "future", "new: x"},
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
