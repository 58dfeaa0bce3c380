//go:build linux

package explain

import "github.com/fingerpost/fingerpost/agent/journal"

// decision is a decision from the journal, with its tagged text.
type decision struct {
	journal.Decision
	says phrase
}

// unnamedNamespace differs from every namespace.
const unnamedNamespace = "?"

// recentDecisions returns the most recent decisions that match keep.
func (e *Explainer) recentDecisions(keep func(*journal.Entry) bool) []decision {
	const limit = 15
	rejections := map[string]string{} // clients' errors, by the text of the decision
	rows := e.DecisionLog.Decisions(limit, func(entry *journal.Entry) bool {
		isKept := keep(entry)
		if isKept && entry.Client != "" {
			rejections[entry.String()] = entry.Text
		}
		return isKept
	})
	all := []decision{}
	for _, d := range rows {
		says := relayed(d.Says).tagged(tagNamespace, d.Namespace).quoting(rejections[d.Says])
		if d.CrossNamespace {
			says = says.tagged(tagNamespace, unnamedNamespace)
		}
		all = append(all, decision{d, says})
	}
	return all
}

// addDecisions appends decisions, labeled with their timestamps.
func (e *Explanation) addDecisions(all []decision) {
	for _, d := range all {
		e.add(topic{label: d.At.Format("2006-01-02T15:04:05.000Z")}, "%s", d.says).as(detail)
	}
}
