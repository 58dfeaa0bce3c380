package annotations

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
)

var errSlowStartWithHash = errors.New("slow start does not apply to hashing: remove this annotation or " + LoadBalancer)

// hedgingConflict returns an error if a policy has a hedge delay, and another setting that overrides it.
func hedgingConflict(p *nodecache.Policy) error {
	switch {
	case p.HedgeDelay == 0:
	case p.HashKey != "":
		return errors.New("hedging sends a call to a second pod, but hashing allows only one pod per key: " +
			"remove this annotation or " + LoadBalancer)
	case p.WaitForReady > 0:
		return errors.New("calls that wait for a ready pod cannot be hedged: remove this annotation or " + WaitForReady)
	case p.NoRetries:
		return errors.New("a hedge is a retry, and " + NumRetries + " is 0")
	}
	return nil
}

func parseOutlierDetection(text string) (failures uint32, off bool, err error) {
	if text == "off" {
		return 0, true, nil
	}
	if failures, err = parseCount(text, 1, 1000); err != nil {
		return 0, false, errors.New(`must be "off" or a failure count between 1 and 1000`)
	}
	return failures, false, nil
}

// retryConditions are the Envoy retry conditions that apply to gRPC calls.
var retryConditions = []string{
	"connect-failure", "refused-stream", "reset-before-request", "reset",
	"cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable",
}

func parseRetryOn(text string) (string, error) {
	var conditions []string
	for word := range strings.SplitSeq(text, ",") {
		word = strings.TrimSpace(word)
		if !slices.Contains(retryConditions, word) {
			return "", fmt.Errorf("unknown condition %q: must be one of %s%s",
				word, strings.Join(retryConditions, ", "), suggest.DidYouMean(format.Truncate(word, 70), retryConditions))
		}
		conditions = append(conditions, word)
	}
	slices.Sort(conditions)
	return strings.Join(slices.Compact(conditions), ","), nil
}

func parseLoadBalancer(text string) (roundRobin bool, hashKey string, err error) {
	key, isHash := strings.CutPrefix(text, "hash:")
	key = strings.ToLower(strings.TrimSpace(key))
	switch {
	case text == "adaptive":
		return false, "", nil
	case text == "round-robin":
		return true, "", nil
	case !isHash:
		return false, "", errors.New(`must be "adaptive", "round-robin" or "hash:METADATA-KEY"`)
	case !isMetadataKey(key):
		return false, "", errors.New(`the metadata key must be 1 to 128 letters, digits, "-", "_" or "."`)
	case strings.HasSuffix(key, "-bin"): // a value has several encodings, and gRPC clients do not hash it (gRFC A42)
		return false, "", errors.New(`binary metadata cannot be hashed: use a key that does not end in "-bin"`)
	}
	return false, key, nil
}

var isMetadataKey = regexp.MustCompile(`^[a-z0-9_.-]{1,128}$`).MatchString

// Limits for a list of methods. Each entry uses memory in every sidecar that calls the workload.
const (
	maxMethods      = 64
	maxMethodLength = 255
)

// parseMethods returns a list of methods in the format of [nodecache.Policy.IdempotentMethods].
func parseMethods(text string) (string, error) {
	var methods []string
	for entry := range strings.SplitSeq(text, ",") {
		entry = strings.TrimPrefix(strings.TrimSpace(entry), "/")
		service, method, _ := strings.Cut(entry, "/")
		switch {
		case len(entry) > maxMethodLength:
			return "", fmt.Errorf("method %.70q is longer than %d characters", entry, maxMethodLength)
		case !isServiceName(service) || method != "*" && !isMethodName(method):
			return "", fmt.Errorf("invalid method %q: must be pkg.Service/Method or pkg.Service/*", entry)
		}
		methods = append(methods, entry)
	}
	slices.Sort(methods)
	if methods = slices.Compact(methods); len(methods) > maxMethods {
		return "", fmt.Errorf("more than %d methods: use pkg.Service/* for all methods of a service", maxMethods)
	}
	return strings.Join(methods, ","), nil
}

var isMethodName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`).MatchString

func parseCount(text string, minimum, maximum uint32) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || uint32(n) < minimum || uint32(n) > maximum {
		return 0, fmt.Errorf("must be an integer between %d and %d", minimum, maximum)
	}
	return uint32(n), nil
}

func parseWait(text string) (time.Duration, error) {
	return parseDuration(strings.TrimSpace(text), 100*time.Millisecond, 5*time.Minute)
}

func parseDuration(text string, minimum, maximum time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < minimum || d > maximum {
		return 0, fmt.Errorf("must be a duration between %s and %s, such as 1.5s", minimum, maximum)
	}
	return d, nil
}
