package grpclibrary

import (
	"fmt"
	"regexp"
	"strconv"
)

// version is a release, without its patch number.
type version struct{ major, minor int }

var versionPattern = regexp.MustCompile(`\b(\d{1,6})\.(\d{1,6})\b`)

// parseVersion returns the first version in a text such as "1.68.1" or "C-core 44.1.0 Python 1.68.1".
func parseVersion(text string) (v version, ok bool) {
	const maxText = 100 // the client chooses the text
	match := versionPattern.FindStringSubmatch(text[:min(len(text), maxText)])
	if match == nil {
		return version{}, false
	}
	v.major, _ = strconv.Atoi(match[1]) // the pattern admits only small numbers
	v.minor, _ = strconv.Atoi(match[2])
	return v, true
}

func (v version) isBefore(other version) bool {
	if v.major != other.major {
		return v.major < other.major
	}
	return v.minor < other.minor
}

func (v version) String() string { return fmt.Sprintf("%d.%d", v.major, v.minor) }
