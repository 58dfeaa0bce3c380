//go:build linux

package explain

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// level determines how the short form of an explanation shows a fact.
type level int

const (
	warning  level = iota
	info           // shown after the warnings
	detail         // not shown
	nextStep       // shown below the verdict
)

// shortForm is how a fact appears among the highlights. Redaction drops it with its fact, so it must mention nothing
// that the fact does not.
type shortForm struct {
	level level
	topic topic
	says  phrase
	next  phrase // overrides topic.next
}

func (s *shortForm) as(l level) *shortForm {
	s.level = l
	return s
}

func (s *shortForm) warnIf(isProblem bool) *shortForm {
	if isProblem {
		s.level = warning
	}
	return s
}

// shorten replaces the text.
func (s *shortForm) shorten(says phrase) *shortForm {
	s.says = says
	return s
}

func (s *shortForm) suggest(next phrase) { s.next = next }

// under moves a label that is a name into the text, because the CLI limits the number of rows for each label.
func (s *shortForm) under(t topic) *shortForm {
	s.topic, s.says = t, plain(s.topic.label)+": "+s.says
	return s
}

// addAdvice adds the advice for the verdict.
func (e *Explanation) addAdvice(a advice) {
	if s := e.add(aboutAdvice, "%s", a); a.improvement != "" {
		s.as(info).shorten(a.improvement).topic = aboutHint
	} else if a.isOptional {
		s.as(detail)
	}
}

// stepsForWarnings returns what to do about the warnings and failed calls, or "" if there are none.
func (e *Explanation) stepsForWarnings() phrase {
	var steps []phrase
	var fallback phrase
	for _, f := range e.Facts {
		if f.short.level != warning {
			continue
		}
		fallback = "review the warnings"
		if next := cmp.Or(f.short.next, f.short.topic.next); next != "" && !slices.Contains(steps, next) {
			steps = append(steps, next)
		}
	}
	if e.Failing != "" {
		fallback = aboutLastFailed.next
	}
	return cmp.Or(abbreviate(steps, 3), fallback)
}

// setHighlights must run after redaction.
func (e *Explanation) setHighlights() {
	e.Highlights = []adminapi.Highlight{}
	for _, f := range e.Facts {
		switch s := f.short; s.level {
		case nextStep:
			e.Highlights = append(e.Highlights, adminapi.Highlight{Next: s.says.String()})
		case info:
			e.Highlights = append(e.Highlights, adminapi.Highlight{What: s.topic.label, Says: s.says.String()})
		case warning:
			e.Highlights = append(e.Highlights, adminapi.Highlight{
				What:      s.topic.label,
				Says:      s.says.String(),
				IsWarning: true,
				Next:      cmp.Or(s.next, s.topic.next).String(),
			})
		}
	}
	if e.next != "" {
		e.Highlights = append(e.Highlights, adminapi.Highlight{Next: e.next})
	}
}
