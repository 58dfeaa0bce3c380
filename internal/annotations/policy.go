package annotations

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

func parseOutlierDetection(text string) (failures uint32, off bool, err error) {
	if text == "off" {
		return 0, true, nil
	}
	if failures, err = parseCount(text, 1, 1000); err != nil {
		return 0, false, errors.New(`it is neither "off" nor a number of failures from 1 to 1000`)
	}
	return failures, false, nil
}

// retryConditions are the conditions of Envoy that apply to gRPC calls.
var retryConditions = []string{
	"connect-failure", "refused-stream", "reset-before-request", "reset",
	"cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable",
}

func parseRetryOn(text string) (string, error) {
	var conditions []string
	for word := range strings.SplitSeq(text, ",") {
		word = strings.TrimSpace(word)
		if !slices.Contains(retryConditions, word) {
			return "", fmt.Errorf("%q is none of %s", word, strings.Join(retryConditions, ", "))
		}
		conditions = append(conditions, word)
	}
	slices.Sort(conditions)
	return strings.Join(slices.Compact(conditions), ","), nil
}

func parseCount(text string, least, most uint32) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || uint32(n) < least || uint32(n) > most {
		return 0, fmt.Errorf("it is not a number from %d to %d", least, most)
	}
	return uint32(n), nil
}

func parseWait(text string) (time.Duration, error) {
	return parseDuration(strings.TrimSpace(text), 100*time.Millisecond, 5*time.Minute)
}

func parseDuration(text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least || d > most {
		return 0, fmt.Errorf("it is not a duration from %s to %s, as 1.5s", least, most)
	}
	return d, nil
}
