package cancellation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

const ms = time.Millisecond

var (
	epoch = time.Unix(1e9, 0)
	web   = Caller{Workload: callstats.Party{Namespace: "shop", Workload: "Deployment/web"}, Authenticated: true}
)

// canceled returns a call that had no response when it was canceled.
func canceled(after time.Duration) *decode.Call {
	return &decode.Call{
		Authority:       "cart:80",
		Path:            "/shop.Cart/Get",
		HasRequestData:  true,
		HasWholeRequest: true,
		Start:           epoch,
		Duration:        after,
	}
}

func succeeded(after time.Duration) *decode.Call {
	c := canceled(after)
	c.IsSample, c.HasResponse, c.HasResponseData = true, true, true
	c.FirstResponse = after
	return c
}

// watched returns a stream that its caller canceled after ten seconds.
func watched(firstMessage time.Duration) *decode.Call {
	c := succeeded(firstMessage)
	c.IsSample = false
	c.Duration = 10 * time.Second
	return c
}

func times(n int, c *decode.Call) []*decode.Call { return slices.Repeat([]*decode.Call{c}, n) }

func edited(c *decode.Call, edit func(*decode.Call)) *decode.Call {
	edit(c)
	return c
}

func TestCallIsAbandonedIfItWaitedLongerThanUsual(t *testing.T) {
	hasHeaders := func(c *decode.Call) { c.HasResponse = true }
	isOpen := func(c *decode.Call) { c.HasWholeRequest = false }
	isIdle := func(c *decode.Call) { c.HasRequestData = false }
	toStock := func(c *decode.Call) { c.Authority = "stock:80" }
	fast, snapshots := times(20, succeeded(2*ms)), times(5, watched(2*ms))
	var overloaded, events []*decode.Call
	for i := range time.Duration(20) {
		overloaded = append(overloaded, succeeded(i*50*ms))
		events = append(events, watched(i*400*ms))
	}
	for name, c := range map[string]struct {
		earlier []*decode.Call
		call    *decode.Call
		kind    Kind
		want    bool
	}{
		"hung from the first call":         {nil, canceled(time.Second), Undescribed, true},
		"early, without earlier calls":     {nil, canceled(150 * ms), Unary, false},
		"quiet watch without a descriptor": {nil, canceled(time.Hour), Undescribed, false},
		"short timeout":                    {fast, canceled(97 * ms), Unary, true},
		"long timeout":                     {fast, canceled(time.Hour), Unary, true},
		"hedged by the application":        {fast, canceled(50 * ms), Unary, false},
		"one slow call":                    {append(times(1, succeeded(time.Minute)), fast...), canceled(time.Second), Unary, true},
		"responses up to the timeout":      {overloaded, canceled(990 * ms), Unary, true},
		"long poll":                        {times(3, succeeded(30*time.Second)), canceled(20 * time.Second), Unary, false},
		"slow at another destination":      {times(3, edited(succeeded(time.Minute), toStock)), canceled(time.Second), Unary, true},
		"hung after the headers":           {fast, edited(canceled(time.Second), hasHeaders), Undescribed, true},
		"response above the size limit":    {fast, succeeded(time.Second), Unary, false},
		"quiet watch":                      {nil, canceled(10 * time.Second), Streaming, false},
		"quiet watch with headers":         {nil, edited(canceled(10*time.Second), hasHeaders), Undescribed, false},
		"watch that waits for events":      {events, canceled(10 * time.Second), Undescribed, false},
		"one watch had an early event":     {snapshots[:1], canceled(10 * time.Second), Streaming, false},
		"watch without its snapshot":       {snapshots, canceled(time.Second), Streaming, true},
		"stream without a request":         {snapshots, edited(canceled(time.Second), isIdle), Streaming, false},
		"upload":                           {nil, edited(canceled(time.Second), isOpen), Undescribed, false},
	} {
		j := NewJudge()
		for _, call := range c.earlier {
			j.Learn(web, call, epoch)
		}
		if got := j.IsAbandoned(web, c.call, c.kind, epoch); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestMethodWithoutLoggedCallsIsJudgedByItsHistogram(t *testing.T) {
	var slow callstats.Latency
	slow.Observe(2100 * ms)
	j := NewJudge()
	j.LearnReported(web, WaitsIn(&decode.Flush{
		Counters:  []decode.Counter{{Tags: decode.Tags{Code: "0", Path: "/shop.Cart/Get"}, ID: 1, Total: 1}},
		Latencies: []decode.Histogram{{ID: 1, Latency: slow}},
	}), epoch)
	for after, want := range map[time.Duration]bool{time.Second: false, 3 * time.Second: true} {
		if got := j.IsAbandoned(web, canceled(after), Unary, epoch); got != want {
			t.Errorf("after %s: got %t, want %t", after, got, want)
		}
	}
}

func TestMethodsAreLimitedPerNamespaceAndExpire(t *testing.T) {
	j := NewJudge()
	for i := range maxMethods {
		j.Learn(web, edited(succeeded(ms), func(c *decode.Call) { c.Path = fmt.Sprint("/a.B/C", i) }), epoch)
	}
	bank := Caller{Workload: callstats.Party{Namespace: "bank"}, Authenticated: true}
	j.Learn(bank, succeeded(time.Minute), epoch)
	if j.IsAbandoned(bank, canceled(time.Second), Unary, epoch.Add(forgetAfter)) || len(j.methods) > maxMethods/2 {
		t.Errorf("one namespace has taken the room of another: %v", j.usage)
	}
	j.Sweep(epoch.Add(forgetAfter + time.Second))
	if len(j.methods) != 1 || len(j.usage) != 1 {
		t.Errorf("got %v, want only the method that is still called", j.usage)
	}
}

func TestEachWinningHedgeExcusesOneFirstAttempt(t *testing.T) {
	later := func(c *decode.Call) {
		c.IsLaterAttempt = true
		c.Start = epoch.Add(300 * ms)
	}
	winner := edited(succeeded(10*ms), later)
	for name, c := range map[string]struct {
		others   []*decode.Call
		canceled []*decode.Call
		want     []bool
	}{
		"the first attempt lost": {times(1, winner), times(2, canceled(311*ms)), []bool{true, false}},
		"the later attempt lost": {nil, times(1, edited(canceled(time.Second), later)), []bool{true}},
		"no attempt got a response": {
			nil, []*decode.Call{canceled(time.Second), edited(canceled(700*ms), later)}, []bool{false, true},
		},
		"canceled before the response": {times(1, winner), times(1, canceled(305*ms)), []bool{false}},
		"canceled much later":          {times(1, winner), times(1, canceled(3*time.Second)), []bool{false}},
		"another call succeeded":       {times(1, succeeded(310*ms)), times(1, canceled(311*ms)), []bool{false}},
	} {
		var h Hedges
		h.Add(slices.Concat(c.canceled, c.others))
		var got []bool
		for _, call := range c.canceled {
			got = append(got, h.IsHedge(call))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
