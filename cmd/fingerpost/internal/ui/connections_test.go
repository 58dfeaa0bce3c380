//go:build integration

package ui_test

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestPageShowsTunneledConnections(t *testing.T) {
	web, cart, db := workload("shop", "web"), workload("shop", "cart"), workload("shop", "db")
	tunnel := func(from callstats.Party, counts callstats.ConnectionCounts) callstats.ConnectionRow {
		key := callstats.ConnectionKey{Caller: from, Callee: db, Service: "shop/db", Port: 5432, Encrypted: true}
		return callstats.ConnectionRow{ConnectionKey: key, ConnectionCounts: counts}
	}
	p := openTab(t, &agents{reports: []callstats.Report{{
		Rows: []callstats.Row{row(web, cart, "shop.v1.Cart/Get", 600, 0)},
		Connections: []callstats.ConnectionRow{
			tunnel(cart, callstats.ConnectionCounts{Open: 3, Sent: callstats.Count{Total: 1 << 30, Minute: 750_000}}),
			tunnel(web, callstats.ConnectionCounts{Failed: map[string]callstats.Count{"denied": {Total: 9, Minute: 5}}}),
			tunnel(workload("shop", "idle"), callstats.ConnectionCounts{Opened: callstats.Count{Total: 1}}),
		},
	}}}, ui.Options{})
	p.wait(loaded)
	p.expandProblems()
	const toDB = `[data-edge="shop/Deployment/cart\a shop/Deployment/db"]`
	for selector, want := range map[string]string{
		"#problems": "web → db ✕ connections failing port 5432: 5 denied",
		"#edges":    "cart → calls db shop TCP 5432: 3 open",
	} {
		if got := p.text(selector); !strings.Contains(got, want) {
			t.Errorf("%s shows %q, want %q", selector, got, want)
		}
	}
	p.wait(`document.querySelectorAll('#map .edge.failing').length === 1`)
	p.wait(`document.querySelectorAll('#map .node').length === 3 && !document.querySelector('#map .node.idle')`)
	p.wait(`[...document.querySelectorAll('#map .label')].some((l) => l.textContent === '3 open')`)
	p.do(chromedp.Click(chromedp.CSS(toDB + " rect")))
	p.wait(`document.querySelector('#connections tr') !== null`)
	want := "Port Open New Failed Sent Received 5432 of shop/db, tunneled over mTLS 3 0 0 12.5kB/s 0"
	if got := p.text("#details"); !strings.HasSuffix(got, want) || strings.Contains(got, "Method") {
		t.Errorf("the details are %q, want %q", got, want)
	}
}

func TestPageDrawsTheEdgesToHeadlessServices(t *testing.T) {
	flow := callstats.HeadlessFlow{Caller: workload("shop", "web"), Callee: workload("shop", "cart"), Service: "shop/cart"}
	p := openTab(t, &agents{reports: []callstats.Report{{Headless: []callstats.HeadlessFlow{flow}}}}, ui.Options{})
	p.wait(loaded)
	p.wait(`document.querySelector('#map .label').textContent === 'headless'`)
	p.do(chromedp.Click(chromedp.CSS("#map .label rect")))
	p.wait(`document.querySelector('#details').innerText.includes('headless Service shop/cart: calls are not measured')`)
}
