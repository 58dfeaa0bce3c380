package suggest

import "strings"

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
