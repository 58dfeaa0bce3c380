//go:build integration

package healthy_test

// excuse returns why an alarm is true although the history is healthy, or "" if it is a false alarm.
func excuse(a alarm) string {
	return ""
}
