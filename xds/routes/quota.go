package routes

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// maxSharedHedging limits the bytes that the hedged routes of all other namespaces together take in a route table.
// The copies that [envoy.WithRetryRoutes] adds do not count.
const maxSharedHedging = 512 << 10

// tableQuota accounts for the parts of one namespace's route tables whose size the routes do not determine: hedged
// methods and JSON transcoding. Its maps are keyed by the namespace that causes those parts.
type tableQuota struct {
	namespace string
	report    func(name string, err error) // for invalid routes
	refusals  map[budget.Refusal]struct{}

	hedging       map[string]int
	sharedHedging int

	transcoding      map[string]int
	transcodingLimit int
	untranscoded     map[routetable.Entry]bool
}

func (x *Index) newTableQuota(namespace string, report func(name string, err error)) *tableQuota {
	return &tableQuota{
		namespace:        namespace,
		report:           report,
		hedging:          map[string]int{},
		transcoding:      map[string]int{},
		transcodingLimit: x.options.Scale.Of(budget.Transcoding),
	}
}

// spendOnHedging reports whether the hedged routes of an object may add that many bytes.
func (q *tableQuota) spendOnHedging(kind string, object nodecache.Name, bytes int) bool {
	limit, shared := budget.OwnHedging, q.sharedHedging
	if object.Namespace != q.namespace {
		limit, shared = budget.ForeignHedging, shared+bytes
	}
	if q.hedging[object.Namespace]+bytes > limit.Size || shared > maxSharedHedging {
		q.refuse(limit, limit.Size, kind, object)
		return false
	}
	q.hedging[object.Namespace] += bytes
	q.sharedHedging = shared
	return true
}

func (q *tableQuota) refuse(l *budget.Limit, size int, kind string, object nodecache.Name) {
	refusal := budget.Refusal{Limit: l, Size: size, Namespace: object.Namespace, Kind: kind, Name: object.Name}
	put(&q.refusals, refusal, struct{}{})
}

// spendOnTranscoding reports whether an entry may transcode with the descriptors.
func (q *tableQuota) spendOnTranscoding(e routetable.Entry, d *descriptorSet) bool {
	needed := q.transcoding[e.Route.Namespace] + d.cost(e)
	if needed > q.transcodingLimit {
		put(&q.untranscoded, e, true)
		q.refuse(budget.Transcoding, q.transcodingLimit, e.Route.Kind.String(), e.Route.Key())
		return false
	}
	q.transcoding[e.Route.Namespace] = needed
	return true
}

// limits returns the state of the limits.
func (q *tableQuota) limits() budget.Report {
	r := budget.Report{Refusals: slices.Collect(maps.Keys(q.refusals))}
	r.AddUsage(budget.Transcoding, q.transcodingLimit, q.transcoding)
	for namespace, bytes := range q.hedging {
		l := budget.ForeignHedging
		if namespace == q.namespace {
			l = budget.OwnHedging
		}
		r.Usage = append(r.Usage, budget.Usage{Limit: l, Namespace: namespace, Used: bytes, Size: l.Size})
	}
	return r
}
