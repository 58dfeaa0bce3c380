package decode

import (
	"strings"
	"unicode"
)

// MaxText is the maximum length in bytes of each string in a recorded call.
const MaxText = 512

// Sanitize truncates a string from a client and replaces terminal control characters. It returns a copy, because a
// substring would keep the client's whole string in memory.
func Sanitize(s string) string {
	if len(s) > MaxText {
		s = s[:MaxText] + "…"
	}
	return strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) {
			return ' '
		}
		return c
	}, strings.ToValidUTF8(strings.Clone(s), "?"))
}

// WithoutQuery removes the query string from a path.
func WithoutQuery(path string) string {
	path, _, _ = strings.Cut(path, "?")
	return path
}

// Hash returns the FNV-1a hash of the delimited texts. It is stable across processes.
func Hash(texts ...string) uint64 {
	const offset, prime = 14695981039346656037, 1099511628211
	h := uint64(offset)
	for _, s := range texts {
		for i := range len(s) {
			h = (h ^ uint64(s[i])) * prime
		}
		h = (h ^ 0xff) * prime
	}
	return h
}
