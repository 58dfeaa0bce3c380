package traffic

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestUnusedMethodsOfAFullHistoryHaveAWarning(t *testing.T) {
	for _, evicted := range []bool{false, true} {
		unused := &callstats.Unused{Methods: []unusedMethod{{Method: "a.A/M"}}, Evicted: evicted}
		if notes := strings.Join(describeCaveats(unused, nil, ""), "\n"); strings.Contains(notes, "may be in use") != evicted {
			t.Errorf("evicted is %t, and the notes are:\n%s", evicted, notes)
		}
	}
}
