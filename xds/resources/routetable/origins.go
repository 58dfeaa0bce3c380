package routetable

import "strings"

// maxGroupBytes keeps the regular expression for a group of origins below [MaxExpressionSize].
const maxGroupBytes = MaxExpressionSize / 2

// GroupOrigins divides the origins of a CORS filter into groups that need one Envoy route each. A response only echoes the
// origin, so exact origins share a route. An origin with a wildcard is alone in its group.
func GroupOrigins(origins []string) (groups [][]string) {
	exact, bytes := -1, 0 // the index and size of the last group of exact origins
	for _, origin := range origins {
		switch {
		case strings.Contains(origin, "*"):
			groups = append(groups, []string{origin})
		case exact < 0 || bytes+len(origin) > maxGroupBytes:
			exact, bytes = len(groups), len(origin)
			groups = append(groups, []string{origin})
		default:
			groups[exact] = append(groups[exact], origin)
			bytes += len(origin)
		}
	}
	return groups
}
