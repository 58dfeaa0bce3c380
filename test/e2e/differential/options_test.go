//go:build integration

package differential_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

// option is a traffic option.
type option string

const (
	roundRobin     option = "round-robin"
	hashing        option = "hash"
	affinity       option = "session-affinity"
	slowStart      option = "slow-start"
	locality       option = "locality"
	retryOn        option = "retry-on"
	numRetries     option = "num-retries"
	retryBudget    option = "retry-budget"
	hedging        option = "hedging"
	maxRequests    option = "max-requests"
	connectTimeout option = "connect-timeout"
	keepalives     option = "keepalive-interval"
	outliers       option = "outlier-detection"
	waitForReady   option = "wait-for-ready"
	upstreams      option = "upstreams"
	idleTimeout    option = "http-idle-timeout"
	fewStreams     option = "streams-per-connection"
)

const (
	hashKey              = "x-user"
	hedgeDelay           = 100 * time.Millisecond
	requestLimit         = 50
	streamsPerConnection = 2
)

type optionRow struct {
	option option
	key    string // an annotation, or a field of the Service
	values []string
}

var optionTable = []optionRow{
	{roundRobin, annotations.LoadBalancer, []string{"round-robin"}},
	{hashing, annotations.LoadBalancer, []string{"hash:" + hashKey}},
	{affinity, "sessionAffinity", []string{"ClientIP"}},
	{slowStart, annotations.SlowStart, []string{"2s"}},
	{locality, annotations.Locality, []string{"zone", "node"}},
	{retryOn, annotations.RetryOn, []string{"unavailable", "unavailable,reset"}},
	{numRetries, annotations.NumRetries, []string{"1", "3"}},
	{retryBudget, annotations.RetryBudget, []string{"50%"}},
	{hedging, annotations.HedgeDelay, []string{hedgeDelay.String()}},
	{maxRequests, annotations.MaxRequests, []string{strconv.Itoa(requestLimit)}},
	{connectTimeout, annotations.ConnectTimeout, []string{"3s"}},
	{keepalives, annotations.Keepalive, []string{"15s"}},
	{outliers, annotations.OutlierDetection, []string{"off", "2"}},
	{waitForReady, annotations.WaitForReady, []string{"2m"}},
	{upstreams, annotations.Upstreams, []string{"declared"}},
	{idleTimeout, annotations.HTTPIdleTimeout, []string{"1m"}},
	{fewStreams, annotations.StreamsPerConnection, []string{strconv.Itoa(streamsPerConnection)}},
}

// options holds the values of the options that are set.
type options map[option]string

func (o options) has(anyOf ...option) bool {
	return slices.ContainsFunc(anyOf, func(name option) bool { return o[name] != "" })
}

// optionSets returns the options of a node's histories. Together they have every pair. The sets are small, because
// some options disable others, and the histories that are left over have the default settings.
func optionSets(r *rand.Rand) []options {
	const maxOptions = 4
	var pairs [][2]optionRow
	for i, a := range optionTable {
		for _, b := range optionTable[:i] {
			if a.key != b.key {
				pairs = append(pairs, [2]optionRow{a, b})
			}
		}
	}
	shuffle(r, pairs)
	sets := make([]options, historiesPerNode)
	for i := range sets {
		set, keys := options{}, map[string]bool{}
		for len(set) < maxOptions && len(pairs) > 0 {
			// Add the option that completes the most pairs.
			best, gains := pairs[0][0], map[option]int{}
			for _, pair := range pairs {
				for side, row := range pair {
					if !keys[row.key] && set.has(pair[1-side].option) {
						if gains[row.option]++; gains[row.option] > gains[best.option] {
							best = row
						}
					}
				}
			}
			if keys[best.key] {
				break
			}
			set[best.option], keys[best.key] = pick(r, best.values...), true
			pairs = slices.DeleteFunc(pairs, func(p [2]optionRow) bool { return set.has(p[0].option) && set.has(p[1].option) })
		}
		sets[i] = set
	}
	shuffle(r, sets)
	return sets
}
