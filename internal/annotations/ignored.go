package annotations

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// maxIgnored limits the number of messages per annotation. Anyone who can create a pod controls how many invalid
// entries there are, and the messages are kept in memory, logged and written to Events.
const maxIgnored = 16

// maxMessageBytes is the size of an object's messages beyond which each annotation gets only one.
const maxMessageBytes = 4 << 10

const furtherEntries = "further invalid entries are ignored"

// maxQuoted limits the bytes of a value that a message quotes.
const maxQuoted = 200

// ignored collects messages that explain which annotation values were ignored and why.
type ignored []string

// add appends a message for each non-nil error.
func (l *ignored) add(name, text string, errs ...error) {
	for _, err := range errs {
		switch {
		case err == nil:
		case text == tooLong:
			l.addMessage(name, "the value is ignored", errTooLong)
		default:
			l.addMessage(name, fmt.Sprintf("%q is ignored", format.Truncate(text, maxQuoted)), err)
		}
	}
}

// addMessage appends a message with the effect of an error.
func (l *ignored) addMessage(name, effect string, err error) {
	start, lines := "annotation "+name+": ", 0
	for _, line := range *l {
		if strings.HasPrefix(line, start) {
			lines++
		}
	}
	bytes := 0
	for _, line := range *l {
		bytes += len(line)
	}
	switch isFull := lines >= maxIgnored || lines > 0 && bytes > maxMessageBytes; {
	case !isFull:
		*l = append(*l, start+effect+": "+format.Truncate(err.Error(), 1000))
	case !slices.Contains(*l, start+furtherEntries):
		*l = append(*l, start+furtherEntries)
	}
}
