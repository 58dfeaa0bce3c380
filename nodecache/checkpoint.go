package nodecache

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/nodecache/internal/checkpointfile"
)

// Checkpoint section names. All sections except the pods are keyed.
const (
	sectionInfo         = "info"    // SavedInfo without descriptor files, by owner key
	sectionFiles        = "files"   // descriptor files, by SHA-256
	sectionCollects     = "past"    // SavedCollects, by owner key
	sectionDependencies = "learned" // SavedDependencies, by workload
	sectionPods         = "pods"    // SavedPods
)

const (
	// DependencyTTL is how long a learned dependency is kept after the last call: one week, plus a day of slack for
	// weekly jobs.
	DependencyTTL = 8 * 24 * time.Hour
	// MaxDependencies is the maximum number of learned dependencies per workload, since each one is a cluster in every
	// sidecar's memory. The most recently called are kept.
	MaxDependencies = 64

	// unseenTTL is how long the file keeps an owner that no writer has reported. Another agent on the node may still
	// know it.
	unseenTTL = 10 * time.Minute
	// collectsTTL caps how far in the future SavedCollects.Until can be, in case a clock was wrong.
	collectsTTL = 4 * time.Hour

	// smallSection is the size limit of the minor sections. Infos and their files get half of checkpointfile.MaxSize
	// and pods get a quarter, which leaves room for unknown sections.
	smallSection = checkpointfile.MaxSize / 16
)

// Checkpoint is the file in which a node's agents persist what they have learned, so that the next agent does not have
// to rediscover it. Several agents can write it concurrently: each merges its state into the file's contents,
// preserving sections written by other releases. A corrupt file, or one with a newer format, is renamed and logged
// rather than reported as an error.
//
// Dir is required. The methods block on disk I/O and are not safe for concurrent use.
type Checkpoint struct {
	// Dir is the directory of the file. Prepare and Save create it.
	Dir string
	// Log receives a warning for each unusable file that is renamed. If nil, warnings are discarded.
	Log *slog.Logger

	full bool // the "checkpoint is full" warning has been logged
}

// Saved is the content of a [Checkpoint].
type Saved struct {
	Infos   []SavedInfo
	Past    []SavedCollects
	Learned []SavedDependencies
	Pods    SavedPods // empty if Line is empty
}

// SavedPods is a snapshot of the cluster's pods, in an encoding chosen by their source.
type SavedPods struct {
	// Line identifies the cluster that Version belongs to. Within a line, the snapshot with the higher version is kept.
	// A snapshot from another line is always replaced.
	Line    string
	Version uint64
	Data    []byte
	// Force replaces the saved pods regardless of their version. Set it if the line's versions are known to have been
	// reset.
	Force bool
}

// SavedCollects records the recent reflection queries to an owner's pods, so that rate limits survive a restart.
type SavedCollects struct {
	Key OwnerKey `json:"-"`
	// Calls are the times of the connections to each port, oldest first.
	Calls map[uint16][]time.Time `json:",omitempty"`
	// Silences counts each port's consecutive connections without a response.
	Silences map[uint16]int `json:",omitempty"`
	// Failure is the failure that currently blocks queries to the owner, or nil.
	Failure *SavedFailure `json:",omitempty"`
	// Until is when the record expires. It is stored in whole seconds and capped at four hours in the future.
	Until time.Time `json:"-"`
}

// SavedFailure is a series of failures that could have harmed a server.
type SavedFailure struct {
	Since  time.Time // time of the first failure
	Count  int
	Class  string // of the last failure
	Hung   bool   // the last query was accepted but timed out
	Reason string
	Next   time.Time // earliest time of the next query
}

// SavedDependencies lists the clusters that a workload's pods have called.
type SavedDependencies struct {
	Workload Workload
	// Names maps each cluster name to the time of its last use, which is stored in whole seconds.
	Names map[string]time.Time
}

// LatestFirst returns the names sorted by time, most recent first. Ties are sorted alphabetically.
func LatestFirst(names map[string]time.Time) []string {
	return slices.SortedFunc(maps.Keys(names), func(a, b string) int {
		return cmp.Or(names[b].Compare(names[a]), strings.Compare(a, b))
	})
}

// dir never returns an empty path, which would disable storage.
func (c *Checkpoint) dir() string { return filepath.Clean(c.Dir) }

func (c *Checkpoint) log() *slog.Logger { return cmp.Or(c.Log, slog.New(slog.DiscardHandler)) }

// checkpointFile returns c's state file. An error from decode marks the file as corrupt.
func checkpointFile[T any](c *Checkpoint, decode func([]checkpointfile.Section) (*T, error)) *statedir.File[*T] {
	return statedir.New(c.dir(), statedir.Checkpoint, func(data []byte) (*T, error) {
		sections, err := checkpointfile.Parse(data)
		if err != nil {
			return nil, err
		}
		return decode(sections)
	}, c.log())
}

// Prepare creates the directory and returns an error if it is not writable.
func (c *Checkpoint) Prepare() error { return statedir.Prepare(c.dir()) }

// Remove deletes the checkpoint together with its lock file and any renamed or temporary files, and returns their
// paths. A later Save creates a new checkpoint.
func (c *Checkpoint) Remove() (removed []string, err error) {
	return statedir.Remove(c.dir(), statedir.Checkpoint)
}

// Load reads the checkpoint. It returns an empty Saved if there is no usable file, and an error only for I/O failures.
func (c *Checkpoint) Load() (*Saved, error) {
	file := checkpointFile(c, decodeSaved)
	saved, err := file.Load()
	return cmp.Or(saved, &Saved{}), file.LogIfSetAside(err)
}

// Save merges s into the file, which is left unchanged on error. The merge rules are:
//
//   - Of two infos for the same owner, the more recently collected is kept.
//   - An owner missing from s is kept until its info expires or no writer has reported it for ten minutes.
//   - Collects and dependencies from all writers are kept until they expire.
//   - A saved failure is cleared if s has a later response from the owner.
func (c *Checkpoint) Save(s Saved) error {
	dropped := 0
	merge := func(old []checkpointfile.Section) (*merger, error) { return mergeSaved(old, s) }
	err := checkpointFile(c, merge).Update(func(w io.Writer, m *merger) (err error) {
		if m == nil {
			if m, err = merge(nil); err != nil {
				return err
			}
		}
		dropped = m.dropped
		return checkpointfile.Write(w, m.merged)
	})
	if err != nil {
		return err
	}
	if dropped > 0 && !c.full {
		c.log().Warn("checkpoint is full; some revisions will be rediscovered after a restart", "owners", dropped)
	}
	c.full = dropped > 0
	return nil
}

func decodeSaved(sections []checkpointfile.Section) (*Saved, error) {
	pods := checkpointfile.Find(sections, sectionPods)
	s := &Saved{}
	if pods.Kind == checkpointfile.Unit {
		s.Pods = SavedPods{Line: pods.Line, Version: pods.Version, Data: pods.Payload}
	}
	files, err := decodeFiles(sections)
	if err != nil {
		return nil, err
	}
	loader := fileLoader{raw: files, loaded: map[string]unique.Handle[string]{}, budget: DescriptorBudget{}.orDefault(budget.ProcessScale(1))}
	if s.Infos, err = decodeEntries(sections, sectionInfo, loader.decodeInfo); err != nil {
		return nil, err
	}
	if s.Past, err = decodeEntries(sections, sectionCollects, decodeCollects); err != nil {
		return nil, err
	}
	if s.Learned, err = decodeEntries(sections, sectionDependencies, decodeDependencies); err != nil {
		return nil, err
	}
	return s, nil
}

// decodeEntries decodes a keyed section. It skips entries that decode rejects, since another release may have written
// them in a different form.
func decodeEntries[T any](sections []checkpointfile.Section, name string, decode func(*checkpointfile.Entry) (T, error)) ([]T, error) {
	section := checkpointfile.Find(sections, name)
	entries, err := section.ParseEntries()
	if err != nil {
		return nil, err
	}
	var all []T
	for i := range entries {
		if v, err := decode(&entries[i]); err == nil {
			all = append(all, v)
		}
	}
	return all, nil
}

// decodeFiles returns the descriptor files by their hash.
func decodeFiles(sections []checkpointfile.Section) (map[string][]byte, error) {
	section := checkpointfile.Find(sections, sectionFiles)
	entries, err := section.ParseEntries()
	files := make(map[string][]byte, len(entries))
	for _, e := range entries {
		files[e.Key] = e.Value
	}
	return files, err
}

func decodeCollects(e *checkpointfile.Entry) (c SavedCollects, err error) {
	c.Until = time.Unix(e.Until, 0)
	if c.Key, err = ParseOwnerKey(e.Key); err != nil {
		return c, err
	}
	err = json.Unmarshal(e.Value, &c)
	return c, err
}

func decodeDependencies(e *checkpointfile.Entry) (SavedDependencies, error) {
	key := strings.SplitN(e.Key, "/", 3)
	if len(key) != 3 || key[0] == "" || key[2] == "" {
		return SavedDependencies{}, errors.New("invalid key: must be namespace/kind/name")
	}
	var seconds map[string]int64
	err := json.Unmarshal(e.Value, &seconds)
	d := SavedDependencies{Workload: Workload{Namespace: key[0], Kind: key[1], Name: key[2]}, Names: make(map[string]time.Time, len(seconds))}
	for name, s := range seconds {
		d.Names[name] = time.Unix(s, 0).UTC()
	}
	return d, err
}

// merger merges a writer's state into the file's sections.
type merger struct {
	now         time.Time
	old, merged []checkpointfile.Section
	dropped     int // number of owners that did not fit
}

// mergeSaved merges s into old. It returns an error if old is corrupt.
func mergeSaved(old []checkpointfile.Section, s Saved) (*merger, error) {
	m := &merger{now: time.Now(), old: old}
	if err := m.mergeInfos(s.Infos); err != nil {
		return m, err
	}
	if err := m.mergeCollects(s); err != nil {
		return m, err
	}
	if err := m.mergeDependencies(s.Learned); err != nil {
		return m, err
	}
	pods, p := checkpointfile.Find(old, sectionPods), s.Pods
	if p.Line != "" && len(p.Data) <= checkpointfile.MaxSize/4 && (p.Force || pods.Line != p.Line || pods.Version <= p.Version) {
		pods = checkpointfile.Section{Name: sectionPods, Kind: checkpointfile.Unit, Line: p.Line, Version: p.Version, Payload: p.Data}
	}
	if pods.Name != "" {
		m.merged = append(m.merged, pods)
	}
	size := 0
	for i := range m.merged {
		size += m.merged[i].Size()
	}
	for _, section := range old {
		unknown := checkpointfile.Find(m.merged, section.Name).Name == ""
		if unknown && size+len(section.Payload) < checkpointfile.MaxSize-smallSection {
			m.merged = append(m.merged, section)
			size += len(section.Payload)
		}
	}
	return m, nil
}

func (m *merger) addKeyed(name string, entries []checkpointfile.Entry) {
	m.merged = append(m.merged, checkpointfile.Section{Name: name, Kind: checkpointfile.Keyed, Entries: entries})
}

// addSmall adds a section, truncating entries to fit smallSection.
func (m *merger) addSmall(name string, entries []checkpointfile.Entry) {
	size := 0
	for i := range entries {
		if size += entries[i].Size(); size > smallSection {
			entries = entries[:i]
			break
		}
	}
	m.addKeyed(name, entries)
}

func (m *merger) mergeCollects(s Saved) error {
	existing, err := decodeEntries(m.old, sectionCollects, decodeCollects)
	if err != nil {
		return err
	}
	answered := make(map[OwnerKey]time.Time, len(s.Infos))
	for _, i := range s.Infos {
		if i.Info != nil {
			answered[i.Key] = i.Info.Latest()
		}
	}
	for i := range existing {
		if c := &existing[i]; c.Failure != nil && c.Failure.Since.Before(answered[c.Key]) {
			c.Failure = nil
		}
	}
	all := make(map[OwnerKey]SavedCollects, len(existing)+len(s.Past))
	for _, c := range slices.Concat(existing, s.Past) {
		all[c.Key] = c.merge(all[c.Key])
	}
	var entries []checkpointfile.Entry
	for key, c := range all {
		if !c.Until.After(m.now) {
			continue
		}
		until := c.Until
		if limit := m.now.Add(collectsTTL); until.After(limit) {
			until = limit
		}
		// Round the expiry up to a whole second.
		e := checkpointfile.Entry{Key: key.String(), Seen: m.now.Unix(), Until: until.Add(time.Second - 1).Unix()}
		if e.Value, err = json.Marshal(&c); err != nil {
			return err
		}
		entries = append(entries, e)
	}
	m.addSmall(sectionCollects, entries)
	return nil
}

// merge combines two agents' records for the same owner.
func (c SavedCollects) merge(o SavedCollects) SavedCollects {
	calls := maps.Clone(c.Calls)
	if calls == nil {
		calls = o.Calls
	} else {
		for port, times := range o.Calls {
			all := slices.Concat(calls[port], times)
			slices.SortFunc(all, time.Time.Compare)
			calls[port] = slices.CompactFunc(all, time.Time.Equal)
		}
	}
	c.Calls = calls
	if c.Failure == nil || o.Failure != nil && o.Failure.Next.After(c.Failure.Next) {
		c.Failure = o.Failure
	}
	if o.Until.After(c.Until) {
		c.Until = o.Until
	}
	return c
}

// mergeDependencies keeps the latest use of each name. If not all workloads fit, the most recently active are kept.
func (m *merger) mergeDependencies(local []SavedDependencies) error {
	existing, err := decodeEntries(m.old, sectionDependencies, decodeDependencies)
	if err != nil {
		return err
	}
	all := make(map[Workload]map[string]time.Time, len(existing)+len(local))
	for _, d := range slices.Concat(existing, local) {
		names := all[d.Workload]
		if names == nil {
			names = map[string]time.Time{}
			all[d.Workload] = names
		}
		for name, at := range d.Names {
			if at.After(m.now) {
				at = m.now // the clock was wrong
			}
			if at.After(names[name]) && m.now.Sub(at) < DependencyTTL && len(name) <= checkpointfile.MaxName {
				names[name] = at
			}
		}
	}
	var entries []checkpointfile.Entry
	for w, names := range all {
		latest := LatestFirst(names)
		e := checkpointfile.Entry{Key: w.Namespace + "/" + w.Kind + "/" + w.Name, Seen: m.now.Unix()}
		if len(latest) == 0 || len(e.Key) > checkpointfile.MaxName {
			continue
		}
		e.Stamp = names[latest[0]].UnixNano()
		e.Until = names[latest[0]].Add(DependencyTTL).Unix()
		seconds := map[string]int64{}
		for _, name := range latest[:min(len(latest), MaxDependencies)] {
			seconds[name] = names[name].Unix()
		}
		if e.Value, err = json.Marshal(seconds); err != nil {
			return err
		}
		entries = append(entries, e)
	}
	slices.SortFunc(entries, func(a, b checkpointfile.Entry) int {
		return cmp.Or(cmp.Compare(b.Stamp, a.Stamp), strings.Compare(a.Key, b.Key))
	})
	m.addSmall(sectionDependencies, entries)
	return nil
}
