package balance

import (
	"flag"

	dto "github.com/prometheus/client_model/go"
)

var seeds = flag.Int("seeds", 11, "number of simulations per named scenario")

func (a *agents) demotions() (n float64) {
	for _, node := range a.nodes {
		for _, s := range []symptom{slow, failing} {
			var m dto.Metric
			_ = node.demotions.WithLabelValues("shop", s.demotionReason()).Write(&m)
			n += m.GetCounter().GetValue()
		}
	}
	return n
}

func pods(n int) func(*scenario)      { return func(s *scenario) { s.pods = n } }
func nodes(n int) func(*scenario)     { return func(s *scenario) { s.nodes = n } }
func rate(r float64) func(*scenario)  { return func(s *scenario) { s.rate = r } }
func work(w float64) func(*scenario)  { return func(s *scenario) { s.work = w } }
func localPods(n int) func(*scenario) { return func(s *scenario) { s.local = n } }
func counting(settle, length float64) func(*scenario) {
	return func(s *scenario) { s.settle, s.length = settle, length }
}

func loaded(workers int, load float64) func(*scenario) {
	return func(s *scenario) {
		s.workers = workers
		s.rate = load * s.capacity()
	}
}

func fromTheStart(s *scenario) { s.start, s.settle = 0, 10 }
func longTail(s *scenario)     { s.spread = 1.1 }

func lasting(f fault, seconds float64) fault {
	f.lasts = seconds
	return f
}
