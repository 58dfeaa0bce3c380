//go:build integration

package ui_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// withSlowPod demotes one pod of a workload, on two ports.
func withSlowPod(a *agents, w callstats.Party) *agents {
	w.Pod = "slow"
	demotion := &callstats.Demotion{Since: time.Now(), Reason: callstats.DemotedSlow, Weight: 0.02}
	weight := callstats.Weight{Value: demotion.Weight, Reason: callstats.WeightSlow, Since: demotion.Since}
	for _, port := range []uint16{80, 81} {
		pods := []callstats.PoolPod{{Callee: w, Weight: weight, Demotion: demotion}}
		a.pools = append(a.pools, callstats.Pool{Service: w.Namespace + "/slow", Port: port, Pods: pods})
	}
	return a
}

// lake returns the agents of four workloads with every kind of problem.
func lake() *agents {
	s3, filer := workload("lake", "s3"), workload("lake", "filer")
	master, volume := workload("lake", "master-with-a-very-long-name"), workload("lake", "volume")
	denied := func(from, to callstats.Party, n uint64) (r callstats.ConnectionRow) {
		r.ConnectionKey = callstats.ConnectionKey{Caller: from, Callee: to, Port: 8080}
		r.Opened, r.Failed = callstats.Count{Total: n, Minute: n}, map[string]callstats.Count{"denied": {Total: n, Minute: n}}
		return r
	}
	now := time.Now()
	recovering, failing := row(s3, filer, "lake.Filer/Get", 9000, 900), row(s3, volume, "lake.Volume/Get", 500, 50)
	recovering.LastFailure, failing.LastFailure = now.Add(-50*time.Second), now
	return withSlowPod(&agents{reports: []callstats.Report{{
		At:          now,
		Rows:        []callstats.Row{recovering, failing, row(volume, master, "lake.Master/Ping", 60, 0)},
		Connections: []callstats.ConnectionRow{denied(filer, volume, 35), denied(master, volume, 68)},
	}}}, filer)
}

func TestProblemsAreHeadlinesOrderedByHarm(t *testing.T) {
	a := lake()
	a.reports[0].Rows[2].ClusterIPFallbacks = 3
	p := openTab(t, a, ui.Options{Pause: 1})
	p.wait(loaded)
	p.checkText("#problems", "master-with-a-very-long-name → volume ✕ connections failing "+
		"s3 → volume ✕ 10 % failing "+
		"filer → volume ✕ connections failing "+
		"Some calls fell back to the ClusterIP "+
		"filer 1 slow pod demoted "+
		"s3 → filer recovering")

	// A problem that gets worse moves up, and stays expanded.
	p.do(chromedp.Click(chromedp.CSS("#problems li:nth-child(2) summary")), chromedp.Click(chromedp.CSS("h1")))
	a.set(func(a *agents) { a.reports[0].Rows[1].Outcomes[1].Minute = 450 })
	p.wait(`document.querySelector('#problems strong').textContent === 's3 → volume'`)
	p.checkText("#problems li:first-child", "s3 → volume ✕ 50 % failing just now: UNAVAILABLE: connection failed Inspect")
	p.do(chromedp.Click(chromedp.CSS("#problems li:first-child button")))
	p.checkText("#edge-name", "s3 → volume")
}

func TestManyFailuresDoNotHideOtherProblems(t *testing.T) {
	var rows []callstats.Row
	for i := range uint64(7) {
		rows = append(rows, row(workload("shop", fmt.Sprint(i)), workload("shop", "db"), "shop.DB/Get", 100, 10+i))
	}
	p := openTab(t, withSlowPod(&agents{reports: []callstats.Report{{Rows: rows}}}, rows[0].Callee), ui.Options{})
	const subjects = `[...document.querySelectorAll('#problems strong')].map((s) => s.textContent.split(' ')[0]).join()`
	p.wait(subjects + ` === '6,5,4,3,2,db'`)
	p.checkText("#more-problems", "Show 2 more problems")
	p.do(chromedp.Click(chromedp.CSS("#more-problems")))
	p.wait(subjects + ` === '6,5,4,3,2,1,0,db'`)
}

func TestNoteIsListedBelowTheAllClear(t *testing.T) {
	note := diagnosis.HeadlessService.Raise("connections go to shop/cart").For(diagnosis.Pod("shop/web-a"))
	rows := []callstats.Row{row(workload("shop", "web"), workload("shop", "pay"), "shop.Pay/Get", 60, 0)}
	p := openTab(t, &agents{reports: []callstats.Report{{Rows: rows, Problems: []diagnosis.Problem{note}}}}, ui.Options{})
	p.wait(loaded)
	p.do(chromedp.Click(chromedp.CSS("#problems .note summary")))
	p.checkText("#problems", "✓ No problems in the last minute. "+note.Headline+" "+note.Text()+"; "+note.Advice())
}

func TestClientWithoutMetricsIsNoProblem(t *testing.T) {
	const note = "shop/proxyless-1 does not report calls"
	rows := []callstats.Row{row(workload("shop", "web"), workload("shop", "cart"), "shop.Cart/Get", 60, 0)}
	missing := func([]callstats.Report) []string { return []string{note} }
	p := openTab(t, &agents{reports: []callstats.Report{{Rows: rows}}}, ui.Options{Missing: missing})
	p.wait(loaded)
	p.checkText("#problems", "✓ No problems reported in the last minute.")
	p.do(chromedp.Click(chromedp.CSS("#notes summary")))
	p.checkText("#notes", "1 note about missing metrics "+note)
}
