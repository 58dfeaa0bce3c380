//go:build linux

package explain

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

func plural(n int, noun string) phrase { return plain(format.Plural(n, noun)) }

func age(t time.Time) phrase { return plain(format.Age(t)) }

// list joins [plain] names with commas.
func list(names []string) phrase { return plain(strings.Join(names, ", ")) }

// each returns a phrase for each item.
func each[T any](items []T, describe func(T) phrase) []phrase {
	all := make([]phrase, len(items))
	for i, item := range items {
		all[i] = describe(item)
	}
	return all
}

func join(items []phrase, separator phrase) (joined phrase) {
	for i, item := range items {
		if i > 0 {
			joined += separator
		}
		joined += item
	}
	return joined
}

// joinReason returns "text: reason", or text if there is no reason.
func joinReason(text, reason phrase) phrase {
	if reason == "" {
		return text
	}
	return text + ": " + reason
}

// abbreviate joins the first shown items and counts the rest.
func abbreviate(items []phrase, shown int) phrase {
	if len(items) <= shown {
		return join(items, "; ")
	}
	return phrasef("%s (and %d more)", join(items[:shown], "; "), len(items)-shown)
}

// sortedSet sorts items in place and removes duplicates.
func sortedSet(items []phrase) []phrase {
	slices.SortFunc(items, phrase.compare)
	return slices.Compact(items)
}
