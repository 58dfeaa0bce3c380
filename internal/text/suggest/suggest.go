// Package suggest proposes corrections for misspelled names.
package suggest

import "strings"

// Closest returns the name that was most likely meant, or "" if none is similar. Besides typos, it matches prefixes,
// plurals, and names that differ only before the last dot, such as another package or version of a gRPC service.
func Closest(name string, names []string) string {
	last := func(s string) string { return strings.ToLower(s[strings.LastIndexByte(s, '.')+1:]) }
	best, least := "", min(max(2, len(name)/6)+1, (len(name)+1)/2) // almost any two short names are similar
	for _, n := range names {
		d := distance(strings.ToLower(name), strings.ToLower(n))
		if last(n) == last(name) || len(name) > 2 && strings.HasPrefix(strings.ToLower(n), strings.ToLower(name)) ||
			strings.HasSuffix(n, "ies") && strings.EqualFold(strings.TrimSuffix(n, "ies")+"y", name) {
			d = min(d, 1)
		}
		if n != name && d < least {
			best, least = n, d
		}
	}
	return best
}

// DidYouMean returns "; did you mean NAME?" for the closest name, or "" if none is similar.
func DidYouMean(name string, names []string) string {
	if meant := Closest(name, names); meant != "" {
		return "; did you mean " + meant + "?"
	}
	return ""
}

// distance returns the edit distance between two names in bytes. A transposition of adjacent bytes counts as one edit.
func distance(a, b string) int {
	before, above, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range above {
		above[j] = j
	}
	for i := range len(a) {
		row[0] = i + 1
		for j := range len(b) {
			change := above[j]
			if a[i] != b[j] {
				change++
			}
			row[j+1] = min(change, above[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
		before, above, row = above, row, before
	}
	return above[len(b)]
}

// IsNear reports whether two long names differ only by case and at most three typos.
func IsNear(name, known string) bool {
	const typos = 3
	return len(name) <= len(known)+typos && distance(strings.ToLower(name), strings.ToLower(known)) <= typos
}

// IsMisspelt reports whether name differs from known only by case and at most one typo: an inserted, missing or wrong
// letter, or two transposed letters. No two kinds in the API groups that Fingerpost reads are that similar.
func IsMisspelt(name, known string) bool {
	a, b := strings.ToLower(name), strings.ToLower(known)
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return len(a) <= 1 && len(b) <= 1 || len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}
