package inbound

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// maxRows limits the rows for existing methods: per caller and workload, per workload, and per node. Unknown methods
// have a separate quota of one eighth, so that made-up methods cannot displace real ones.
var maxRows = [...]int{512, 2048, 8192}

const (
	inventedShare = 8
	// protectedDays is how long a row without calls is safe from eviction by its own namespace. It covers weekly Jobs.
	protectedDays = 7
	// maxServers limits the number of tracked workloads. Each bare pod counts as one.
	maxServers = 4096
)

// Server is a workload that receives calls.
type Server struct {
	Namespace string `json:"namespace"`
	Workload  string `json:"workload"` // KIND/NAME
}

// day is a UTC date such as 2026-11-03, so string order is chronological.
type day = string

func daysBefore(t time.Time, days int) day { return t.UTC().AddDate(0, 0, -days).Format(time.DateOnly) }

// observation is the period in which a workload's sidecars have reported.
type observation struct {
	Server
	Since time.Time `json:"since"`
	Last  day       `json:"last"`
	Full  day       `json:"full,omitempty"` // the last day on which calls were lost, or dropped because of a limit
}

type rowKey struct {
	Server
	Caller mtls.Identity `json:"caller"`
	Method string        `json:"method"`
	Exists bool          `json:"exists"`
	Port   uint16        `json:"port,omitempty"` // only for tunnels, which have no method
}

// quotas returns the groups of rows that maxRows applies to.
func (k rowKey) quotas() [len(maxRows)]rowKey {
	return [...]rowKey{
		{Server: k.Server, Caller: k.Caller, Exists: k.Exists},
		{Server: k.Server, Exists: k.Exists},
		{Exists: k.Exists},
	}
}

// isIn reports whether one of the row's quotas is the given one.
func (k rowKey) isIn(quota *rowKey) bool {
	return k.Exists == quota.Exists && (quota.Server == Server{} || k.Server == quota.Server) &&
		(quota.Caller == mtls.Identity{} || k.Caller == quota.Caller)
}

// limit returns the maximum number of rows in one of the quotas.
func (k rowKey) limit(quota int) int {
	if k.Exists {
		return maxRows[quota]
	}
	return maxRows[quota] / inventedShare
}

type dayCounts struct {
	Day day `json:"day"`
	authz.Counts
}

// Log holds the calls that the node's sidecars received in the last [authz.MaxDays] days.
type Log struct {
	servers map[Server]observation
	rows    map[rowKey][]dayCounts // oldest day first
	used    map[rowKey]int         // rows, by quota
}

// Saved is the serialized form of a [Log].
type Saved struct {
	Servers []observation `json:"servers"`
	Rows    []savedRow    `json:"rows"`
	// Tunnels are apart from Rows, because agents that predate tunnels would take them for calls.
	Tunnels []savedRow `json:"tunnels,omitempty"`
}

type savedRow struct {
	rowKey
	Days []dayCounts `json:"days"`
}

// NewLog restores a log from its saved form.
func NewLog(saved Saved) *Log {
	l := &Log{servers: map[Server]observation{}, rows: map[rowKey][]dayCounts{}, used: map[rowKey]int{}}
	for _, o := range saved.Servers {
		l.servers[o.Server] = o
	}
	for _, r := range slices.Concat(saved.Rows, saved.Tunnels) {
		if len(r.Days) > 0 && l.reserve(r.rowKey) {
			l.rows[r.rowKey] = r.Days
		}
	}
	return l
}

// Save returns a copy of the log.
func (l *Log) Save() Saved {
	saved := Saved{Servers: slices.Collect(maps.Values(l.servers))}
	for key, days := range l.rows {
		list := &saved.Rows
		if key.Port != 0 {
			list = &saved.Tunnels
		}
		*list = append(*list, savedRow{key, slices.Clone(days)})
	}
	return saved
}

// Expire removes the days older than [authz.MaxDays].
func (l *Log) Expire(now time.Time) {
	first := daysBefore(now, authz.MaxDays)
	maps.DeleteFunc(l.servers, func(_ Server, o observation) bool { return o.Last < first })
	for key, days := range l.rows {
		if l.rows[key] = slices.DeleteFunc(days, func(d dayCounts) bool { return d.Day < first }); len(l.rows[key]) == 0 {
			l.remove(key)
		}
	}
}

func (l *Log) remove(key rowKey) {
	delete(l.rows, key)
	for _, quota := range key.quotas() {
		if l.used[quota]--; l.used[quota] == 0 {
			delete(l.used, quota)
		}
	}
}

// fullQuota returns the index of the narrowest quota that has no room for a row, or -1.
func (l *Log) fullQuota(key rowKey) int {
	for i, quota := range key.quotas() {
		if l.used[quota] >= key.limit(i) {
			return i
		}
	}
	return -1
}

// reserve reports whether the row exists or fits within the quotas, and charges a new row to them.
func (l *Log) reserve(key rowKey) bool {
	if l.rows[key] != nil {
		return true
	}
	if l.fullQuota(key) >= 0 {
		return false
	}
	for _, quota := range key.quotas() {
		l.used[quota]++
	}
	return true
}

// Add records a report from an authenticated sidecar, and reports whether the log changed. isListed reports whether the
// server's reflection lists a method.
func (l *Log) Add(server Server, counters []Counter, isListed func(service, method string) bool, now time.Time) (changed bool) {
	today := daysBefore(now, 0)
	o, known := l.servers[server]
	if !known {
		l.makeRoomForServer()
		o = observation{Server: server, Since: now.UTC().Truncate(time.Second)}
	}
	changed, o.Last = o.Last != today, today
	series, evictor := map[string]int{}, newEvictor(l, now)
	for i := range counters {
		c := &counters[i]
		if series[c.name]++; series[c.name] >= callstats.MaxInboundSeries {
			o.Full = today
		}
		if c.Added == 0 {
			continue
		}
		changed = true
		key, ok := c.row(server, isListed)
		if !ok {
			continue
		}
		if l.rows[key] == nil && l.fullQuota(key) >= 0 {
			evictor.makeRoom(key)
			o.Full = max(o.Full, l.servers[server].Full)
		}
		if !l.reserve(key) {
			o.Full = today
			continue
		}
		days := l.rows[key]
		if len(days) == 0 || days[len(days)-1].Day < today {
			days = append(days, dayCounts{Day: today})
		}
		days[len(days)-1].Add(c.counts())
		l.rows[key] = days
	}
	l.servers[server] = o
	return changed
}

// MarkIncomplete records that calls may be missing from a server's last report.
func (l *Log) MarkIncomplete(server Server, now time.Time) {
	if o, known := l.servers[server]; known {
		o.Full = daysBefore(now, 0)
		l.servers[server] = o
	}
}

func (l *Log) makeRoomForServer() {
	if len(l.servers) < maxServers {
		return
	}
	namespaceOf := func(s Server) string { return s.Namespace }
	byLastDay := func(a, b observation) int { return cmp.Compare(a.Last, b.Last) }
	fairshare.TrimMap(l.servers, maxServers-maxServers/evictionBatch, namespaceOf, byLastDay)
}

// row returns the row for the counter's calls or tunnels. It returns false if the caller is unknown, or if the tunnels
// were to a port that accepts none.
func (c *Counter) row(server Server, isListed func(service, method string) bool) (rowKey, bool) {
	caller, ok := authz.ParseCaller(c.tag.Caller)
	key := rowKey{Server: server, Caller: caller}
	if c.name != callstats.StatInboundTunnels {
		key.Method, key.Exists = c.method(isListed)
		return key, ok
	}
	port, err := strconv.ParseUint(c.tag.Path, 10, 16)
	key.Port, key.Exists = uint16(port), true
	return key, ok && err == nil && port != 0
}

// method returns the method of the counter's calls, and whether it is known to exist.
func (c *Counter) method(isListed func(service, method string) bool) (name string, exists bool) {
	if c.tag.Path == "" {
		return callstats.MethodHTTP, true
	}
	service, method, ok := authz.ParsePath(c.tag.Path)
	if !ok {
		return callstats.MethodOther, false
	}
	isAnswered := c.tag.Enforced != denied && c.tag.Flags == "" && callstats.StatusOf(c.tag.Code) != callstats.StatusUnimplemented
	// A stream that the caller canceled has a flag, and also a code if the server had started to respond.
	// A closed grpc-go channel has the same flag as an invalid request, but the sidecar's response to that is not UNKNOWN.
	isClosed := c.tag.Flags == "DPE" && callstats.StatusOf(c.tag.Code) == callstats.StatusUnknown
	isCancelled := c.tag.Code != "" && c.name == callstats.StatFailed && (c.tag.Flags == "DR" || c.tag.Flags == "DC" || isClosed)
	return service + "/" + method, isAnswered || isCancelled || isListed(service, method)
}

func (c *Counter) counts() authz.Counts {
	switch {
	case c.tag.Enforced == denied:
		return authz.Counts{Refused: c.Added}
	case c.isOpen():
		return authz.Counts{Open: true}
	case c.tag.Shadow == denied:
		return authz.Counts{ShadowRefused: c.Added}
	}
	return authz.Counts{Allowed: c.Added}
}

// AddTo adds the calls to the report's namespace from today and the given number of previous days.
func (l *Log) AddTo(r *authz.Report, days int, now time.Time) {
	first := daysBefore(now, days)
	for _, o := range l.servers {
		if o.Namespace == r.Namespace && o.Last >= first {
			r.Workloads = append(r.Workloads, authz.Workload{Name: o.Workload, Since: o.Since, Incomplete: o.Full >= first})
		}
	}
	for key, all := range l.rows {
		row := authz.Row{Workload: key.Workload, Caller: key.Caller, Method: key.Method, Exists: key.Exists, Last: all[len(all)-1].Day}
		if key.Namespace != r.Namespace || row.Last < first {
			continue
		}
		if key.Port != 0 {
			row.SetTunnel(key.Port)
		}
		for _, d := range all {
			if d.Day >= first {
				row.Add(d.Counts)
			}
		}
		r.Rows = append(r.Rows, row)
	}
}

// TunneledPorts returns the ports to which each workload accepted tunnels today or in the given number of previous days.
func (l *Log) TunneledPorts(days int, now time.Time) map[Server][]uint16 {
	first, ports := daysBefore(now, days), map[Server][]uint16{}
	passed := func(d dayCounts) bool { return d.Day >= first && d.Passed() }
	for key, all := range l.rows {
		if key.Port != 0 && slices.ContainsFunc(all, passed) {
			ports[key.Server] = append(ports[key.Server], key.Port)
		}
	}
	return ports
}
