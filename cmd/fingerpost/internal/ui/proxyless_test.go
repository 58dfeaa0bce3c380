//go:build integration

package ui_test

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestPageShowsProxylessCallsWithoutAProblem(t *testing.T) {
	web, cart := workload("shop", "web"), workload("shop", "cart")
	calls, pod := callstats.ProxylessCalls{Calls: 1200, NotOK: 120}, cart
	pod.Pod = "cart-1"
	p := openTab(t, &agents{
		reports: []callstats.Report{{Proxyless: []callstats.ProxylessRow{{Caller: web, Callee: cart, ProxylessRate: calls.Over(60)}}}},
		pools: []callstats.Pool{{
			Namespace: "shop", GRPCService: "shop.v1.Cart", Seconds: 60, Pods: []callstats.PoolPod{{Callee: pod, Proxyless: calls}},
		}},
	}, ui.Options{})
	p.wait(loaded)
	if got, want := p.text("#edges"), "proxyless: 20/s, 10 % not OK 20/s – –"; !strings.Contains(got, want) {
		t.Errorf("the list shows %q, want %q", got, want)
	}
	p.wait(`document.querySelectorAll('#map .edge.good').length === 1 && document.body.innerText.includes('No problems')`)
	p.wait(`document.querySelector('#map .label').textContent === '20/s'`)
	p.do(chromedp.Click(chromedp.CSS("#map .label rect")))
	p.wait(`/unknown[^]*cart-1[^]*healthy/.test(document.querySelector('#details').innerText)`)
}
