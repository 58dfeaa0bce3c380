package annotations

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Bounds of [RateLimits]. A sidecar evaluates the entries as one expression, whose size and depth Envoy limits.
const (
	MaxRateLimits      = 64
	MaxRateLimitsBytes = 8 << 10
	maxRate            = 1_000_000
)

// Messages about valid [RateLimits] that a pod cannot enforce.
const (
	RateLimitsNeedTLS = "annotation " + RateLimits + " has no effect without mTLS: " +
		"give the pod a sidecar and the label " + mtls.Label + "=" + mtls.Strict
	RateLimitsNeedStrict = "plaintext callers bypass the rate limits, because the pod is permissive: " +
		"set the label " + mtls.Label + "=" + mtls.Strict
)

// RateLimitEntryPattern finds the entries of [RateLimits]. A comma separates them, except in a number such as 1,000 or
// in a comment, whose parts could be valid entries. No valid entry ends with a digit.
const RateLimitEntryPattern = `(?m)(#.*|(^|[ \t])//.*|[0-9](,[0-9]+)+|[^,\n])+`

var (
	rateLimitEntry = regexp.MustCompile(RateLimitEntryPattern)

	isCaller  = regexp.MustCompile(`^([a-z0-9][-a-z0-9]*/)?(\*|[a-z0-9][-a-z0-9.]*)$`).MatchString
	isRate    = regexp.MustCompile(`^([0-9]+/(s|sec|second|m|min|minute)|unlimited);?$`).MatchString
	hasRate   = regexp.MustCompile(`(^|\s)([0-9]|unlimited)`).MatchString // or an attempt at one
	isNumber  = regexp.MustCompile(`^[0-9.]+$`).MatchString
	isAddress = regexp.MustCompile(`^([0-9]+\.){3}[0-9]+(/[0-9]+)?$`).MatchString
	// A namespace has neither dots nor capitals.
	resemblesMethod = regexp.MustCompile(`^/?\w*[.A-Z][\w.]*/(\w+|\*)$`).MatchString
	ratePeriods     = map[string]time.Duration{
		"s": time.Second, "sec": time.Second, "second": time.Second,
		"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	}
)

// parseRateLimits returns the [nodecache.Common.RateLimits] of a pod in the namespace. It skips the invalid entries.
func parseRateLimits(text, namespace string, bad *ignored) (limits []nodecache.RateLimit) {
	if len(text) > MaxRateLimitsBytes || text == tooLong {
		bad.add(RateLimits, text, fmt.Errorf("longer than %d bytes: use wildcards", MaxRateLimitsBytes))
		return nil
	}
	lacksRate := false // the previous entry
	for _, entry := range rateLimitEntry.FindAllString(text, -1) {
		if entry = strings.TrimSpace(entry); entry == "" {
			continue
		}
		limit, err := parseRateLimit(strings.Fields(entry), namespace)
		isSame := func(l nodecache.RateLimit) bool { return l.Caller == limit.Caller && l.Method == limit.Method }
		switch {
		case err != nil:
		case lacksRate && isRate(entry): // as a default, it would limit all other callers
			err = errors.New("it may be the rate of the previous entry: join the two")
		case slices.ContainsFunc(limits, isSame):
			err = errors.New("an earlier entry has the same caller and method")
		case len(limits) == MaxRateLimits:
			err = fmt.Errorf("more than %d entries: use wildcards", MaxRateLimits)
		default:
			limits = append(limits, limit)
		}
		if err != nil {
			bad.add(RateLimits, entry, err)
		}
		lacksRate = err != nil && isCaller(strings.Fields(entry)[0]) && !hasRate(entry)
	}
	if !slices.ContainsFunc(limits, func(l nodecache.RateLimit) bool { return l.Calls > 0 }) {
		return nil
	}
	slices.SortStableFunc(limits, func(a, b nodecache.RateLimit) int {
		return cmp.Or(breadth(a.Method)-breadth(b.Method), breadth(a.Caller)-breadth(b.Caller))
	})
	return limits
}

// breadth orders patterns from the most specific to the most general.
func breadth(pattern string) int {
	switch {
	case pattern == "*":
		return 2
	case strings.HasSuffix(pattern, "*"):
		return 1
	}
	return 0
}

const rateLimitForm = "[CALLER [METHOD]] RATE"

// checkRateLimitForm detects common mistakes in a non-empty entry. Some would otherwise parse as a caller's name.
func checkRateLimitForm(words []string) error {
	entry, last := strings.Join(words, " "), len(words)-1
	switch i := slices.IndexFunc(words[:last], isRate); {
	case strings.HasPrefix(entry, "spiffe://") || isAddress(words[0]):
		return fmt.Errorf("invalid caller %q: name its service account as [NAMESPACE/]SERVICE-ACCOUNT", words[0])
	case strings.Contains(entry, "#") || strings.Contains(entry, "//"):
		return errors.New("comments are not supported: remove the comment")
	case i >= 0:
		return fmt.Errorf("missing separator after %q: the rate comes last, with a comma or a line break between entries",
			strings.TrimSuffix(words[i], ";"))
	case slices.ContainsFunc(words, isNumber) || strings.Contains(entry, ","):
		return errors.New("invalid rate: must be N/s or N/m, without commas or spaces, such as 10500/m")
	case len(words) > 3:
		return errors.New("must be " + rateLimitForm + ", with a comma or a line break between entries")
	case len(words) == 2 && resemblesMethod(words[0]):
		return fmt.Errorf("invalid caller %q: to limit a method for all callers, write %q", words[0], "* "+entry)
	}
	return nil
}

// parseRateLimit parses the words of a non-empty entry.
func parseRateLimit(words []string, namespace string) (l nodecache.RateLimit, err error) {
	l.Caller, l.Method = "*", "*"
	if err := checkRateLimitForm(words); err != nil {
		return l, err
	}
	if rate := words[len(words)-1]; rate != "unlimited" {
		count, unit, _ := strings.Cut(rate, "/")
		l.Period = ratePeriods[unit]
		if l.Calls, err = parseCount(count, 1, maxRate); err != nil || l.Period == 0 {
			return l, fmt.Errorf("invalid rate %q in %s: must be N/s or N/m with N between 1 and %d, or unlimited",
				rate, rateLimitForm, maxRate)
		}
	}
	if len(words) > 1 && words[0] != "*" {
		if l.Caller = words[0]; !isCaller(l.Caller) {
			return l, fmt.Errorf("invalid caller %q in %s: must be [NAMESPACE/]SERVICE-ACCOUNT, NAMESPACE/* or *",
				l.Caller, rateLimitForm)
		}
		if !strings.Contains(l.Caller, "/") {
			l.Caller = namespace + "/" + l.Caller
		}
	}
	if len(words) > 2 && words[1] != "*" {
		l.Method, err = parseMethods(words[1])
	}
	return l, err
}

// HasRateLimits reports whether a pod's annotations limit any calls.
func HasRateLimits(all map[string]string) bool {
	return parseRateLimits(all[RateLimits], "", new(ignored)) != nil
}

// HasInvalidRateLimit reports whether a pod's annotations have a rate limit that is ignored.
func HasInvalidRateLimit(all map[string]string) bool {
	var bad ignored
	parseRateLimits(all[RateLimits], "", &bad)
	return len(bad) > 0
}
