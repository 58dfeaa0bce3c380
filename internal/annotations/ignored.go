package annotations

import (
	"fmt"
	"strings"
)

// maxIgnored limits the lines about one annotation. Anyone who can create a pod
// decides how much of an annotation makes no sense, and the lines are kept in
// memory, logged and written into Events.
const maxIgnored = 16

// ignored says, a line each, which annotations are ignored and why.
type ignored []string

// add adds a line for each error that is not nil.
func (l *ignored) add(name, text string, errs ...error) {
	start := "annotation " + name + ": "
	for _, err := range errs {
		if err == nil {
			continue
		}
		lines := 0
		for _, line := range *l {
			if strings.HasPrefix(line, start) {
				lines++
			}
		}
		switch {
		case lines < maxIgnored:
			*l = append(*l, fmt.Sprintf("%s%q is ignored: %s", start, truncate(text, 200), truncate(err.Error(), 1000)))
		case lines == maxIgnored:
			*l = append(*l, start+"more of it is ignored")
		}
	}
}

func truncate(text string, size int) string {
	if len(text) > size {
		return strings.ToValidUTF8(text[:size], "") + "..."
	}
	return text
}
