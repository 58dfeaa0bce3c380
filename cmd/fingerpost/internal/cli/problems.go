package cli

import (
	"fmt"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// maxProblemsPerCode is the number of problems with one code that are printed below a table.
const maxProblemsPerCode = 5

// ProblemLines returns the lines for merged problems below a table.
func ProblemLines(problems []diagnosis.Problem) (lines []string) {
	count := 0 // of the current code
	for i, p := range problems {
		count++
		if count <= maxProblemsPerCode {
			lines = append(lines, p.String())
		}
		if i+1 < len(problems) && problems[i+1].Code == p.Code {
			continue
		}
		if count > maxProblemsPerCode {
			lines = append(lines, fmt.Sprintf("%s[%s]: %s; fingerpost check -o wide lists all",
				p.Severity, p.Code, format.Plural(count-maxProblemsPerCode, "more problem")))
		}
		count = 0
	}
	return lines
}

// AddProblems adds a row for each problem. The first remedy that needs attention becomes the next step, unless there
// already is one. Each other remedy follows its first problem.
func (s *Summary) AddProblems(problems []diagnosis.Problem) {
	advised := map[string]bool{s.Next: true}
	for _, p := range problems {
		row := SummaryRow{Label: p.Code, Text: p.Text(), IsWarning: p.NeedsAttention(), IsWhole: true}
		if s.Next == "" && p.NeedsAttention() {
			s.Next = p.Advice()
		} else if !advised[p.Advice()] {
			row.Advice = p.Advice()
		}
		advised[p.Advice()] = true
		s.Rows = append(s.Rows, row)
	}
}

// UnreadProblems returns a problem for each message about a node whose agent could not be queried.
func UnreadProblems(messages []string) (problems []diagnosis.Problem) {
	for _, text := range messages {
		problems = append(problems, diagnosis.AgentUnreachable.Raise("%s", text))
	}
	return problems
}
