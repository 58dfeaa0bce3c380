//go:build integration

package ui_test

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// loaded is true once the page has data.
const loaded = `document.querySelector('#problems li') !== null`

func TestPageShowsWhatFailsAndWhy(t *testing.T) {
	p := openTab(t, shop(), ui.Options{Asked: "the cluster dev"})
	p.wait(loaded)
	p.expandProblems()
	for selector, want := range map[string]string{
		"#problems": "checkout → payment ✕ 12 % failing just now: UNAVAILABLE: connection failed",
		"#edges":    "shipping → calls carrier",
		"#state":    "the cluster dev, as of ",
		".side":     "the agent on node node-3 did not respond",
	} {
		if got := p.text(selector); !strings.Contains(got, want) {
			t.Errorf("%s shows %q, want %q", selector, got, want)
		}
	}
	p.wait(`document.querySelectorAll('#map .edge.failing').length === 4`)
	p.wait(`document.querySelectorAll('#map .node').length === 13`)
	p.wait(`[...document.querySelectorAll('#map .label')].some((l) => l.textContent === '6/s' + '12 % fail')`)
}

func TestCausesComeBeforeWhatFollowsFromThem(t *testing.T) {
	p := openTab(t, shop(), ui.Options{})
	p.wait(loaded)
	p.expandProblems()
	for i, want := range []string{
		"checkout → payment ✕ 12 % failing just now: UNAVAILABLE: connection failed: connection refused",
		"shipping → carrier ✕ 100 % failing just now: UNAVAILABLE: no healthy endpoint",
		"web → checkout ✕ 18 % failing caused by checkout → payment: UNAVAILABLE: payment is not available, try again later",
		"mobile-api → checkout ✕ 16 % failing caused by checkout → payment: UNAVAILABLE: payment is not available, try again later",
	} {
		if got := p.text(fmt.Sprintf("#problems li:nth-child(%d)", i+1)); got != want+" Inspect" {
			t.Errorf("problem %d is %q, want %q", i+1, got, want)
		}
	}
}

func TestAServiceWithoutPodsIsTheCauseOfAllDeadlines(t *testing.T) {
	deadline := callstats.Reason{Code: callstats.ReasonDeadlineExceeded}
	late := func(caller, callee string, reason callstats.Reason, calls, failed uint64) callstats.Row {
		r := row(workload("shop", caller), workload("shop", callee), "shop.v1.Service/Do", calls, failed)
		r.Outcomes[1].Status = callstats.StatusDeadlineExceeded
		r.Outcomes[1].SetReason(reason)
		return r
	}
	p := openTab(t, &agents{reports: []callstats.Report{{Rows: []callstats.Row{
		late("web", "orders", deadline, 600, 276),
		late("orders", "payment", deadline, 300, 280),
		late("payment", "risk", callstats.NoEndpoint("shop/risk"), 290, 290),
	}}}}, ui.Options{})
	p.wait(loaded)
	p.expandProblems()
	want := "payment → risk ✕ 100 % failing just now: DEADLINE_EXCEEDED: Service shop/risk has no ready endpoint Inspect " +
		"orders → payment ✕ 93 % failing caused by payment → risk: DEADLINE_EXCEEDED: deadline exceeded Inspect " +
		"web → orders ✕ 46 % failing caused by payment → risk: DEADLINE_EXCEEDED: deadline exceeded Inspect"
	if got := p.text("#problems"); got != want {
		t.Errorf("the page says\n%s, want\n%s", got, want)
	}
}

func TestWhatFailsNoMoreIsNoPresentFault(t *testing.T) {
	a := shop()
	p := openTab(t, a, ui.Options{Pause: 1})
	p.wait(`document.querySelector('#problems li')?.textContent.startsWith('checkout → payment')`)
	a.set(func(a *agents) { a.reports[0].At = a.reports[0].At.Add(28 * time.Second) })
	p.wait(`document.querySelector('#problems li')?.textContent.startsWith('shipping → carrier')`)
	p.expandProblems()
	if got, want := p.text("#problems .mended"), "checkout → payment recovering no failures for 30s"; !strings.HasPrefix(got, want) {
		t.Errorf("the page says %q, want %q", got, want)
	}
	p.wait(`document.querySelectorAll('#map .edge.failing').length === 1`)
	a.set(func(a *agents) { // a minute later
		for _, r := range a.reports[0].Rows {
			for i := range r.Outcomes {
				r.Outcomes[i].Minute = 0
			}
		}
	})
	p.wait(`document.querySelector('#problems p').textContent.startsWith('the agent on node node-3') && !document.querySelector('#problems .mended')`)
	p.wait(`document.querySelectorAll('#map .node').length === 12 && document.querySelectorAll('#map .node.idle').length === 12`)
	if got := p.text("#edges"); strings.Contains(got, "carrier") {
		t.Errorf("calls that reached no endpoint are still in the list: %s", got)
	}
}

func TestPageNamesADemotedPodWithItsEvidence(t *testing.T) {
	web, cart := workload("shop", "web"), workload("shop", "cart")
	slow := callstats.PoolPod{Callee: cart, Demotion: &callstats.Demotion{
		Since: time.Now(), Reason: callstats.DemotedSlow, Weight: 0.02,
		Pod: callstats.Evidence{Calls: 5, Slow: 5, MedianSeconds: 0.104}, Peers: callstats.Evidence{MedianSeconds: 0.011},
	}}
	slow.Weight = callstats.Weight{Value: 0.02, Reason: callstats.WeightSlow, Pod: slow.Demotion.Pod, Peers: slow.Demotion.Peers}
	slow.Callee.Pod = "cart-7d9-b"
	healthy := callstats.Weight{Value: 1, Reason: callstats.WeightHealthy}
	a := &agents{
		reports: []callstats.Report{{Rows: []callstats.Row{
			row(web, cart, "shop.v1.Cart/Get", 600, 0), row(web, workload("shop", "stock"), "shop.v1.Stock/Get", 600, 0),
		}}},
		pools: []callstats.Pool{{Node: "n1", Namespace: "shop", Service: "shop/cart", Port: 80, Pods: []callstats.PoolPod{slow, {Callee: cart, Weight: healthy}}}},
	}
	p := openTab(t, a, ui.Options{Pause: 1})
	p.wait(loaded)
	p.expandProblems()
	want := `cart 1 slow pod demoted shop/cart-7d9-b is demoted for calls to shop/cart:80 from node "n1": 5 of 5 recent calls were slow, ` +
		`median 104ms against 11ms on the other pods; weight 2% of a healthy pod's; demoted at `
	if got := p.text("#problems"); !strings.HasPrefix(got, want) || strings.Contains(got, "No problems") {
		t.Errorf("the page says\n%s, want\n%s", got, want)
	}
	const noProblems = `document.querySelector('#problems').textContent.includes('No problems')`
	search := func(text string) {
		p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(
			`document.querySelector('#text').value = '%s'; document.querySelector('#text').dispatchEvent(new Event('input'))`, text)))
	}
	search("stock")
	p.wait(noProblems)
	search("cart")
	p.wait(`document.querySelectorAll('#problems .demoted').length === 1`)
	a.set(func(a *agents) { a.pools = []callstats.Pool{} })
	p.wait(noProblems + ` && !document.querySelector('#map .demoted')`)
}

func TestPageDrawsThePodsShares(t *testing.T) {
	web, cart := workload("shop", "web"), workload("shop", "cart")
	pod := func(name string, calls, weight float64, reason string) callstats.PoolPod {
		p := callstats.PoolPod{Callee: cart, Calls: calls, Weight: callstats.Weight{Value: weight, Reason: reason}}
		p.Callee.Pod, p.Weight.Pod.MedianSeconds, p.Weight.Peers.MedianSeconds = name, 0.104, 0.011
		return p
	}
	pool := func(node, namespace, service string, pods ...callstats.PoolPod) callstats.Pool {
		return callstats.Pool{Node: node, Namespace: namespace, Service: service, Port: 80, Seconds: 60, Pods: pods}
	}
	calls, unrelated := row(web, cart, "shop.v1.Cart/Get", 1000, 0), pod("unrelated", 100, 1, callstats.WeightHealthy)
	calls.Service = "shop/cart"
	p := openTab(t, &agents{
		reports: []callstats.Report{{Agent: "n1", Rows: []callstats.Row{calls}}},
		pools: []callstats.Pool{
			pool("n1", "shop", "shop/cart",
				pod("cart-a", 500, 1, callstats.WeightHealthy),
				pod("cart-b", 400, 0.8, callstats.WeightOtherZone),
				pod("cart-c", 100, 0.2, callstats.WeightSlow)),
			pool("n2", "shop", "shop/cart", unrelated),
			pool("n1", "bank", "shop/cart", unrelated),
			pool("n1", "shop", "shop/stock", unrelated),
		},
	}, ui.Options{})
	p.wait(loaded)
	p.do(chromedp.Click(chromedp.CSS("#edges tr")))
	p.wait(`[...document.querySelectorAll('#pods .bar')].
		map((bar) => Math.round(10 * bar.offsetWidth / bar.parentElement.offsetWidth)).join() === '2,10,8'`)
	want := "Share of calls by pod shop/cart:80 " +
		"cart-c 10.0 % weight 20%, slow (1/1 nodes): median 104ms against 11ms on the other pods " +
		"cart-a 50.0 % weight 100%, healthy " +
		"cart-b 40.0 % weight 80%, other-zone (1/1 nodes): callers prefer their own zone"
	if got := p.text("#pods"); got != want {
		t.Errorf("the page says\n%s, want\n%s", got, want)
	}
}

func TestOnlyTheListScrolls(t *testing.T) {
	p := openTab(t, large(), ui.Options{})
	p.do(chromedp.EmulateViewport(1400, 757))
	p.wait(loaded)
	p.wait(`document.querySelector('.side').scrollHeight > innerHeight && document.documentElement.scrollHeight === innerHeight`)
}

func TestOneClickOnARedEdgeShowsItsFailedCallsAndWhy(t *testing.T) {
	p := openTab(t, shop(), ui.Options{})
	p.wait(loaded)
	p.do(chromedp.Click(chromedp.CSS(`[data-edge="shop/Deployment/checkout\a shop/Deployment/payment"] rect`)))
	p.wait(`document.querySelectorAll('#failed-calls li .message').length === 6`)
	if got := p.text("#methods"); !strings.Contains(got, "46 × UNAVAILABLE: connection failed") {
		t.Errorf("methods: %q", got)
	}
	p.do(chromedp.Click(chromedp.CSS("#failed-calls button")))
	p.wait(`document.querySelector('.explanation table') !== null`)
	if got := p.text(".explanation"); !strings.HasPrefix(got, "FAILING: 46 of 121 calls in the last minute failed with UNAVAILABLE. Configuration: shop/checkout-6f7d9b-q8zwn calling /shop.v1.Payment/Charge: OK") || !strings.Contains(got, "nothing is listening on") {
		t.Errorf("explanation: %q", got)
	}
}

func TestNamesAreTextAndNotMarkup(t *testing.T) {
	const hostile = `<img src=x onerror="document.title='run'">'"` + "\u202e\n]]>"
	from, to := workload("shop", hostile), workload(hostile, "b")
	from.Pod = hostile
	a := &agents{
		reports: []callstats.Report{{
			Rows: []callstats.Row{row(from, to, hostile+"/"+hostile, 10, 5)},
		}},
		calls:    []callstats.Call{{Caller: from, Callee: to, Method: hostile + "/" + hostile, Status: "INTERNAL", Message: hostile, Authority: hostile}},
		warnings: []string{hostile},
	}
	p := openTab(t, a, ui.Options{Namespace: hostile, Asked: hostile})
	p.wait(loaded)
	p.do(chromedp.Click(chromedp.CSS("#edges button")))
	p.wait(`document.querySelector('#failed-calls .message')?.textContent.startsWith('<img src=x')`)
	p.do(chromedp.Click(chromedp.CSS("#failed-calls button")))
	p.wait(`document.querySelector('.explanation table') !== null`)
	p.wait(`document.querySelectorAll('img, script:not([src="page.mjs"])').length === 0 && document.title === 'Calls – Fingerpost'`)
}

func TestPageIsUsableByKeyboardAlone(t *testing.T) {
	p := openTab(t, shop(), ui.Options{})
	p.wait(loaded)
	press := func(keys string) {
		t.Helper()
		p.do(chromedp.KeyEvent(keys))
	}
	p.do(chromedp.Focus(chromedp.CSS("#text")))
	press("payment/charge")
	p.wait(`document.querySelectorAll('#edges tr').length === 1`)
	for range 10 {
		if press(kb.Tab); p.focused() == "checkout → calls payment" {
			break
		}
	}
	press(kb.Enter)
	p.wait(`document.querySelectorAll('#failed-calls .message').length === 6`)
	if got := p.focused(); got != "checkout → payment" {
		t.Errorf("the edge is open, and the focus is at %q", got)
	}
	press(kb.Tab)
	if got := p.focused(); got != "Explain" {
		t.Errorf("after Tab the focus is at %q", got)
	}
	press(kb.Enter)
	p.wait(`document.querySelector('.explanation table') !== null`)
	press(kb.Escape)
	p.wait(`document.querySelector('#details').hidden`)
	if got := p.focused(); got != "checkout → calls payment" {
		t.Errorf("the edge is closed, and the focus is at %q", got)
	}
}

func TestRefreshMovesNothing(t *testing.T) {
	a := shop()
	p := openTab(t, a, ui.Options{Pause: 1})
	p.wait(loaded)
	places := `[...document.querySelectorAll('#map .node')].map(n => n.getAttribute('transform')).join()`
	before, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](places))
	if err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Focus(chromedp.CSS("#edges tr:nth-child(6) button")))
	focused := p.focused()
	a.set(func(a *agents) { // a new workload, which fails
		a.reports[0].Rows = append(a.reports[0].Rows, row(workload("shop", "a-new"), workload("shop", "cart"), "shop.v1.Cart/Get", 999, 999))
	})
	p.wait(`document.querySelectorAll('#map .node').length === 14`)
	after, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](places))
	if err != nil || !strings.HasPrefix(after, before) {
		t.Errorf("%v: nodes were at %s, and are at %s", err, before, after)
	}
	if got := p.focused(); got != focused {
		t.Errorf("the focus went from %q to %q", focused, got)
	}
	p.wait(`document.querySelector('#edges tr:nth-child(6)').contains(document.activeElement)`)
}

func TestPageSaysThatDataAreOld(t *testing.T) {
	a := shop()
	p := openTab(t, a, ui.Options{Pause: 1})
	p.wait(loaded)
	a.set(func(a *agents) { a.err = errors.New("no agent at /run/x.sock") })
	p.wait(`/^Showing data from .*no agent at/.test(document.querySelector('#error').textContent)`)
	a.set(func(a *agents) {
		a.err, a.warnings = nil, []string{"the agent of node node-4 does not answer"}
	})
	p.wait(`document.querySelector('#error').textContent === '' && document.querySelector('#problems').textContent.includes('node-4 does not answer')`)
}

func TestThousandWorkloadsAreReadable(t *testing.T) {
	p := openTab(t, large(), ui.Options{})
	p.wait(loaded)
	p.wait(`document.querySelectorAll('#map .node').length <= 40 && document.querySelectorAll('#map .edge').length <= 70`)
	p.wait(`document.querySelectorAll('#edges tr').length === 100 && document.querySelectorAll('#edges tr.failing').length === 10`)
	p.wait(`document.querySelector('#omitted').textContent.includes('in the table')`)
	// Selecting a namespace expands it into workloads.
	p.do(chromedp.Evaluate[chromedp.Void](`document.querySelector('#namespace').value = 'team-04'; document.querySelector('#namespace').dispatchEvent(new Event('change'))`))
	p.wait(`[...document.querySelectorAll('#map .node .name')].some(n => n.textContent === 'service-107')`)
}

func TestPageWithoutItsTokenShowsNothing(t *testing.T) {
	p := openTab(t, shop(), ui.Options{})
	p.wait(loaded)
	p.do(chromedp.Navigate("about:blank"), chromedp.Navigate(p.address+"x"))
	p.wait(`document.querySelector('#error')?.textContent.includes('open the URL that fingerpost ui printed')`)
}

// lowContrast returns the texts whose contrast ratio is below the WCAG 2 minimum of 4.5:1.
const lowContrast = `(() => {
  const numbers = (color) => color.match(/[\d.]+/g).map(Number);
  const luminance = (color) => numbers(color).slice(0, 3).map((v) => v / 255)
    .reduce((sum, v, i) => sum + [0.2126, 0.7152, 0.0722][i] * (v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4), 0);
  const isClear = (color) => numbers(color)[3] === 0;
  const contrast = (e) => {
    const style = getComputedStyle(e);
    if (e.ownerSVGElement) return [style.fill, getComputedStyle(e.parentNode.querySelector('rect')).fill];
    while (isClear(getComputedStyle(e).backgroundColor)) e = e.parentNode;
    return [style.color, getComputedStyle(e).backgroundColor];
  };
  return [...document.querySelectorAll('body *')]
    .filter((e) => e.checkVisibility() && e.tagName !== 'title' && [...e.childNodes].some((n) => n.nodeType === Node.TEXT_NODE && n.data.trim()))
    .map((e) => [e.textContent, ...contrast(e)])
    .filter(([, ...colors]) => {
      const [dark, light] = colors.map(luminance).sort((a, b) => a - b);
      return (light + 0.05) / (dark + 0.05) < 4.5;
    }).map((found) => found.join(' '));
})()`

func TestTextCanBeReadInLightAndDark(t *testing.T) {
	p := openTab(t, withSlowPod(shop(), workload("shop", "cart")), ui.Options{})
	p.wait(loaded)
	p.expandProblems()
	for _, scheme := range []string{"light", "dark"} {
		p.prefer(scheme)
		low, err := chromedp.Run(p.ctx, chromedp.Evaluate[[]string](lowContrast))
		if err != nil || len(low) > 0 {
			t.Errorf("%s: %v, low contrast of %q", scheme, err, low)
		}
	}
}

// Another origin cannot read the data, even with the token.
func TestOtherPagesCannotReadTheData(t *testing.T) {
	p := openTab(t, shop(), ui.Options{})
	p.wait(loaded)
	other := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(other.Close)
	p.do(chromedp.Navigate(other.URL))
	base, token, _ := strings.Cut(p.address, "#token=")
	for _, options := range []string{"{}", "{mode: 'no-cors'}", "{headers: {Authorization: 'Bearer " + token + "'}}"} {
		read := fmt.Sprintf("fetch('%sdata/calls', %s).then((r) => r.text()).catch(() => '')", base, options)
		got, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](read, chromedp.EvalAwaitPromise))
		if err != nil || got != "" {
			t.Errorf("%s: another page reads %q, %v", options, got, err)
		}
	}
}

// withPalette reduces an image to its 256 most frequent colors, which cuts the file to a third of its size.
func withPalette(t *testing.T, file []byte) []byte {
	full, err := png.Decode(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	counts := map[color.Color]int{}
	for y := range full.Bounds().Dy() {
		for x := range full.Bounds().Dx() {
			counts[full.At(x, y)]++
		}
	}
	palette := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return counts[b] - counts[a] })
	small := image.NewPaletted(full.Bounds(), palette[:min(len(palette), 256)])
	draw.Draw(small, small.Rect, full, image.Point{}, draw.Src)
	var out bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, small); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// Run with UPDATE=1 to regenerate the screenshots in the docs.
func TestImagesOfTheDocs(t *testing.T) {
	p := openTab(t, withSlowPod(shop(), workload("shop", "cart")), ui.Options{Asked: "the cluster dev"})
	p.wait(loaded)
	save := func(name string) {
		t.Helper()
		file, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
		if err != nil {
			t.Fatal(err)
		}
		if os.Getenv("UPDATE") == "" {
			return
		}
		if err := os.WriteFile(filepath.Join("../../../../docs/images", name), withPalette(t, file), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	p.do(chromedp.Evaluate[chromedp.Void](`document.querySelector('#problems details').open = true`))
	save("ui.png")
	p.do(chromedp.Click(chromedp.CSS(`[data-edge="shop/Deployment/checkout\a shop/Deployment/payment"] rect`)))
	p.wait(`document.querySelectorAll('#failed-calls li .message').length === 6`)
	p.do(chromedp.Click(chromedp.CSS("#failed-calls button")))
	p.wait(`document.querySelector('.explanation table') !== null`)
	p.prefer("dark")
	save("ui-call.png")
}

func TestPageShowsProxylessCallsWithoutAProblem(t *testing.T) {
	web, cart := workload("shop", "web"), workload("shop", "cart")
	calls, pod := callstats.ProxylessCalls{Calls: 1200, NotOK: 120}, cart
	pod.Pod = "cart-1"
	p := openTab(t, &agents{
		reports: []callstats.Report{{Proxyless: []callstats.ProxylessRow{{Caller: web, Callee: cart, ProxylessRate: calls.Over(60)}}}},
		pools: []callstats.Pool{{
			Namespace: "shop", GRPCService: "shop.v1.Cart", Seconds: 60, Pods: []callstats.PoolPod{
				{Callee: pod, Proxyless: calls, Weight: callstats.Weight{Value: 1, Reason: callstats.WeightHealthy}},
			},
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
