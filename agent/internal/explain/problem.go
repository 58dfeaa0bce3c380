//go:build linux

package explain

// problem is the cause of a failure and the suggested fix. The zero value means no problem.
type problem struct {
	cause  phrase
	advice advice
}

// advice is a suggested fix. It is encoded as its text.
type advice struct {
	phrase
	// isOptional is set if no action is required, so that more urgent advice may replace this advice.
	isOptional bool
	// improvement is the part of optional advice that the user would benefit from.
	improvement phrase
	// remedy is the part of optional advice that applies under a condition which the agent cannot check.
	remedy phrase
}

var doNothing = advice{phrase: "nothing", isOptional: true}

// do formats advice that requires action.
func do(format string, args ...any) advice { return advice{phrase: phrasef(format, args...)} }

// offering returns optional advice with an improvement.
func (a advice) offering(improvement phrase) advice {
	a.improvement = improvement
	return a.and("; " + improvement)
}

// unless returns optional advice with a remedy for a condition.
func (a advice) unless(condition, remedy phrase) advice {
	a.remedy = "if " + condition + ", " + remedy
	return a.and(", unless " + condition + "; in that case, " + remedy)
}

// withSteps returns optional advice that has the steps in place of "nothing".
func (a advice) withSteps(steps phrase) advice {
	a.phrase = steps
	for _, more := range []phrase{a.remedy, a.improvement} {
		if more != "" {
			a = a.and("; " + more)
		}
	}
	return a
}

// and returns the advice with more text.
func (a advice) and(more phrase) advice {
	a.phrase += more
	return a
}
