package ui

import (
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// connections is the page's view of a [callstats.ConnectionSum]. Opened, Failed and the rates cover the last minute.
type connections struct {
	Service   string `json:"service"`
	Port      uint16 `json:"port"`
	Encrypted bool   `json:"encrypted"`
	Open      uint64 `json:"open"`
	Opened    uint64 `json:"opened"`
	Failed    uint64 `json:"failed"`
	Failures  string `json:"failures"` // such as "5 denied"
	IsFailing bool   `json:"failing"`
	Sent      string `json:"sent"` // per second, such as 12.5kB
	Received  string `json:"received"`
}

// addConnections adds the active connections of the reports to their edges, which it creates if necessary.
func addConnections(byEnds map[ends]*edge, reports []callstats.Report) {
	for _, c := range callstats.SumConnections(reports) {
		if !c.IsActive() {
			continue
		}
		from, to := nodeOf(c.Caller), nodeOf(c.Callee)
		if c.Service != "" {
			to = target(c.Caller, c.Callee, c.Service, "")
			to.Unreached = to.Unreached && c.Open+c.Opened.Minute == 0 // or else the Service has several workloads
		}
		k := ends{from.ID, to.ID}
		if byEnds[k] == nil {
			byEnds[k] = &edge{From: from, To: to, Methods: []string{}, sum: newSum(&callstats.Sum{})}
		}
		byEnds[k].Connections = append(byEnds[k].Connections, connections{
			Service:   c.Service,
			Port:      c.Port,
			Encrypted: c.Encrypted,
			Open:      c.Open,
			Opened:    c.Opened.Minute,
			Failed:    c.AllFailed().Minute,
			Failures:  c.DescribeFailures(),
			IsFailing: c.IsFailing(),
			Sent:      callstats.FormatBytes(c.SentPerSecond),
			Received:  callstats.FormatBytes(c.ReceivedPerSecond),
		})
	}
}

// addHeadless marks the edges to headless Services that have no metrics, and creates them if necessary.
func addHeadless(byEnds map[ends]*edge, reports []callstats.Report) {
	for i := range reports {
		for _, f := range reports[i].Headless {
			from, to := nodeOf(f.Caller), nodeOf(f.Callee)
			k := ends{from.ID, to.ID}
			if byEnds[k] == nil {
				byEnds[k] = &edge{From: from, To: to, Methods: []string{}, sum: newSum(&callstats.Sum{})}
			}
			byEnds[k].Headless = f.Service
		}
	}
}
