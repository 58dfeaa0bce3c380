//go:build integration

package ui_test

import (
	"flag"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

var screenshots = flag.String("screenshots", "", "`directory` in which the layout tests save screenshots")

// overlaps lists the labels and nodes that touch an edge or each other, and the problems outside the viewport.
const overlaps = `(() => {
  const all = (selector) => [...document.querySelectorAll('#map ' + selector)];
  const boxes = all(':is(.label text:not(:empty), .node)').map((e) => [e.textContent, e.getBoundingClientRect()]);
  const meet = (a, b) => a.left + 1 < b.right && b.left + 1 < a.right && a.top < b.bottom && b.top < a.bottom;
  const found = new Set();
  const check = (what, box) => boxes.forEach(([text, b]) => b !== box && meet(box, b) && found.add(text + ' covers ' + what));
  for (const [text, box] of boxes) check(text, box);
  for (const line of all('.line')) {
    const [length, matrix] = [line.getTotalLength(), line.getScreenCTM()];
    for (let at = 8; at < length; at += 8) {
      const { x, y } = line.getPointAtLength(at).matrixTransform(matrix);
      check(line.parentNode.textContent, new DOMRect(x, y));
    }
  }
  for (const e of all(':is(.label.failing, .node.failing, .node.demoted)')) {
    if (!meet(e.getBoundingClientRect(), e.ownerSVGElement.getBoundingClientRect())) found.add(e.textContent + ' is out of view');
  }
  return [...found];
})()`

func (p *tab) checkLayout() {
	p.Helper()
	if found, err := chromedp.Run(p.ctx, chromedp.Evaluate[[]string](overlaps)); err != nil || len(found) > 0 {
		p.Errorf("%v: %q", err, found)
	}
	if *screenshots == "" {
		return
	}
	file, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(*screenshots, path.Base(p.Name())+".png"), file, 0o644)
	}
	if err != nil {
		p.Fatal(err)
	}
}

// hundred returns the agents of 100 workloads in four tiers. Three edges fail, and a rarely called pod is demoted.
func hundred(namespaces int) *agents {
	name := func(i int) callstats.Party {
		return workload(fmt.Sprint("team-", i*namespaces/100), fmt.Sprint("service-", i))
	}
	var rows []callstats.Row
	for i := range 75 {
		next, failed := 25*(i/25+1), map[int]uint64{7: 20, 41: 300, 66: 90}[i]
		rows = append(rows,
			row(name(i), name(i+25), "a.Service/Do", uint64(100+40*i), failed),
			row(name(i), name(next+5*(i%5)), "a.Service/Do", uint64(100+i*737%3000), 0))
	}
	return withSlowPod(&agents{reports: []callstats.Report{{Rows: rows}}}, name(26))
}

func TestMapMarksDemotedPodsAndHidesNoEdge(t *testing.T) {
	for name, test := range map[string]struct {
		agents  *agents
		demoted string
	}{
		"4 workloads":                    {lake(), "filer"},
		"100 workloads":                  {hundred(1), "service-26"},
		"100 workloads in 10 namespaces": {hundred(10), "team-2"},
	} {
		t.Run(name, func(t *testing.T) {
			p := openTab(t, test.agents, ui.Options{})
			p.wait(loaded)
			p.checkLayout()
			const marks = `[...document.querySelectorAll('#map .demoted :is(.name, .badge)')].map((e) => e.textContent).join(': ')`
			got, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](marks))
			if want := test.demoted + ": 1 pod demoted"; err != nil || got != want {
				t.Errorf("%v: the map marks %q, want %q", err, got, want)
			}
		})
	}
}

func TestEdgesThatAppearLaterHideNothing(t *testing.T) {
	a := shop()
	p := openTab(t, a, ui.Options{Pause: 1})
	p.wait(loaded)
	p.checkLayout()
	a.set(func(a *agents) { // to the next column, within a column, backward, and to a new workload
		for from, to := range map[string]string{"search": "stock", "checkout": "cart", "stock": "cart", "cart": "new"} {
			a.reports[0].Rows = append(a.reports[0].Rows, row(workload("shop", from), workload("shop", to), "a.B/C", 60, 0))
		}
	})
	p.wait(`document.querySelectorAll('#map .edge').length === 21`)
	p.checkLayout()
}
