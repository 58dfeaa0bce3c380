//go:build integration

package ui_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/test/harness"
)

// tab is a browser tab that shows the page.
type tab struct {
	*testing.T
	ctx     context.Context
	address string
}

// openTab serves the page for the given agents and opens it.
func openTab(t *testing.T, a *agents, opts ui.Options) *tab {
	t.Helper()
	path := harness.Program(t, "chromium")
	browser.start.Do(func() {
		options := append(chromedp.DefaultExecAllocatorOptions[:],
			chromedp.ExecPath(path),
			chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), // blocks all other hosts
			chromedp.Flag("disable-component-update", true),
			chromedp.Flag("lang", "en-GB"),
		)
		if os.Geteuid() == 0 {
			options = append(options, chromedp.NoSandbox) // Chromium's sandbox does not work as root
		}
		allocator, stopAllocator := chromedp.NewExecAllocator(context.Background(), options...)
		ctx, stop := chromedp.NewContext(allocator)
		browser.ctx, browser.stop = ctx, func() { stop(); stopAllocator() }
		browser.err = chromedp.Do(ctx)
	})
	if browser.err != nil {
		t.Fatal(browser.err)
	}
	ctx, closeTab := chromedp.NewContext(browser.ctx)
	t.Cleanup(closeTab)
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute) // a missing element must not hang the whole test binary
	t.Cleanup(cancel)
	address, _ := serve(t, a, opts)
	p := &tab{t, ctx, address}
	p.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate(address))
	return p
}

func (p *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	if err := chromedp.Do(p.ctx, steps...); err != nil {
		p.Fatal(err)
	}
}

// wait waits until a JavaScript expression is true.
func (p *tab) wait(expression string) {
	p.Helper()
	if _, err := chromedp.Run(p.ctx, chromedp.Poll[bool](expression, chromedp.WithPollingTimeout(2*time.Minute))); err != nil {
		p.Fatalf("%s: %v; the page shows:\n%s", expression, err, p.text("body"))
	}
}

// text returns an element's visible text with whitespace collapsed.
func (p *tab) text(selector string) string {
	p.Helper()
	text, err := chromedp.Run(p.ctx, chromedp.Text(chromedp.CSS(selector)))
	if err != nil {
		p.Fatalf("%s: %v", selector, err)
	}
	return strings.Join(strings.Fields(text), " ")
}

// focused returns the text of the focused element.
func (p *tab) focused() string {
	p.Helper()
	text, err := chromedp.Run(p.ctx, chromedp.Evaluate[string]("document.activeElement.textContent"))
	if err != nil {
		p.Fatal(err)
	}
	return strings.Join(strings.Fields(text), " ")
}

// prefer sets the browser's preferred color scheme.
func (p *tab) prefer(scheme string) {
	p.Helper()
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
	if _, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, media); err != nil {
		p.Fatal(err)
	}
}

// expandProblems shows the details of all problems.
func (p *tab) expandProblems() {
	p.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](`document.querySelectorAll('#problems details').forEach((d) => { d.open = true; })`))
}

// checkText compares an element's visible text.
func (p *tab) checkText(selector, want string) {
	p.Helper()
	if got := p.text(selector); got != want {
		p.Errorf("%s shows\n%s, want\n%s", selector, got, want)
	}
}
