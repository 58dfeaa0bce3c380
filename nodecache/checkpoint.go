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

	"github.com/fingerpost/fingerpost/internal/statedir"
	"github.com/fingerpost/fingerpost/nodecache/internal/checkpointfile"
)

// The sections of a checkpoint. Each is keyed, but for the pods.
const (
	sectionInfo         = "info"    // SavedInfo without descriptor files, by owner key
	sectionFiles        = "files"   // descriptor files, by SHA-256
	sectionCollects     = "past"    // SavedCollects, by owner key
	sectionDependencies = "learned" // SavedDependencies, by workload
	sectionPods         = "pods"    // SavedPods
)

const (
	// DependencyTTL is how long a workload is known to call a name after the last call: a
	// week, with a day for a job that runs once a week.
	DependencyTTL = 8 * 24 * time.Hour
	// MaxDependencies is the most names that are kept for one workload, since each name is
	// a cluster in the memory of each of its sidecars. The names called last are kept.
	MaxDependencies = 64

	// unseenTTL is how long the file keeps an owner that no writer knows: another agent on
	// the node may know it.
	unseenTTL = 10 * time.Minute
	// collectsTTL bounds how far ahead SavedCollects.Until can be, in case that a clock was
	// wrong.
	collectsTTL = 4 * time.Hour

	// The file has room for unknown sections: the infos with their files get a half of
	// checkpointfile.MaxSize, the pods a quarter, each of the other sections smallSection.
	smallSection = checkpointfile.MaxSize / 16
)

// Checkpoint is the file in which the agents of a node keep what they learned, so that the
// next agent need not learn it again. Several agents can write the file at once: each one
// merges what it knows into what the file has. Sections of other releases are kept. A
// damaged file, or one of a later format, is renamed and logged; it is not an error.
//
// Dir must be set. The methods block on the disk, and must not be called concurrently.
type Checkpoint struct {
	// Dir is the directory of the file. Prepare and Save create it.
	Dir string
	// Log gets a line for each file that was set aside; nil discards it.
	Log *slog.Logger

	full bool // it was logged that the file has no room for all owners
}

// Saved is the content of a [Checkpoint].
type Saved struct {
	Infos   []SavedInfo
	Past    []SavedCollects
	Learned []SavedDependencies
	Pods    SavedPods // without a Line: none
}

// SavedPods are the pods of the API server, as their source encodes them.
type SavedPods struct {
	// Line names the cluster whose versions Version is one of. Of pods of the same line the
	// higher version is kept. Pods of another line are always replaced.
	Line    string
	Version uint64
	Data    []byte
	// Force replaces the pods in the file whatever their version, for a writer that knows
	// that the versions of the line started again.
	Force bool
}

// SavedCollects are the recent reflection queries to the pods of an owner. Their limits
// hold for the next agent as well.
type SavedCollects struct {
	Key OwnerKey `json:"-"`
	// Calls are the times of the connections to each port, oldest first.
	Calls map[uint16][]time.Time `json:",omitempty"`
	// Failure is why the owner must not be queried for now; nil if it can be.
	Failure *SavedFailure `json:",omitempty"`
	// Until is when all of this can be forgotten. The file has it in full seconds, and at
	// most four hours ahead.
	Until time.Time `json:"-"`
}

// SavedFailure is a series of failures that could have harmed a server.
type SavedFailure struct {
	Since  time.Time // of the first failure
	Count  int
	Class  string // of the last failure
	Hung   bool   // the last query was accepted and not answered
	Reason string
	Next   time.Time // the owner is not queried earlier
}

// SavedDependencies are the names that the pods of a workload have called.
type SavedDependencies struct {
	Workload Workload
	// Names has the time of the last use for each name of a cluster. The file has it in
	// full seconds.
	Names map[string]time.Time
}

// LatestFirst sorts the names by their times, and names of the same time alphabetically.
func LatestFirst(names map[string]time.Time) []string {
	return slices.SortedFunc(maps.Keys(names), func(a, b string) int {
		return cmp.Or(names[b].Compare(names[a]), strings.Compare(a, b))
	})
}

// dir is never empty, which would turn storage off.
func (c *Checkpoint) dir() string { return filepath.Clean(c.Dir) }

func (c *Checkpoint) log() *slog.Logger { return cmp.Or(c.Log, slog.New(slog.DiscardHandler)) }

// checkpointFile returns the file of c. An error from decode means that the file is damaged.
func checkpointFile[T any](c *Checkpoint, decode func([]checkpointfile.Section) (*T, error)) *statedir.File[*T] {
	return statedir.New(c.dir(), statedir.Checkpoint, func(data []byte) (*T, error) {
		sections, err := checkpointfile.Parse(data)
		if err != nil {
			return nil, err
		}
		return decode(sections)
	}, c.log())
}

// Prepare creates the directory. It returns an error if no file can be written there.
func (c *Checkpoint) Prepare() error { return statedir.Prepare(c.dir()) }

// Remove removes the file and the files beside it that belong to it: its lock, and those
// that were set aside or not finished. It returns their paths. A later Save starts anew.
func (c *Checkpoint) Remove() (removed []string, err error) {
	return statedir.Remove(c.dir(), statedir.Checkpoint)
}

// Load reads the checkpoint, an empty one if there is no usable file. An error is one of
// the disk.
func (c *Checkpoint) Load() (*Saved, error) {
	file := checkpointFile(c, decodeSaved)
	saved, err := file.Load()
	return cmp.Or(saved, &Saved{}), file.LogIfSetAside(err)
}

// Save merges s into the file. Of two infos of an owner the one that was collected later is
// kept. An owner that s lacks stays until its info ends, or until no writer has known the
// owner for ten minutes. Collects and dependencies of all writers are kept until they end. A
// failure in the file ends if s has a later answer of the owner. If Save returns an error,
// the file is as it was.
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
		c.log().Warn("the checkpoint is full; some owners will be collected again after a restart", "owners", dropped)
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
	loader := fileLoader{raw: files, loaded: map[string]unique.Handle[string]{}, budget: DescriptorBudget{}.orDefault()}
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

// decodeEntries decodes a keyed section. Entries that decode refuses are left out: another
// release wrote them in another form.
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
		return SavedDependencies{}, errors.New("key is not namespace/kind/name")
	}
	var seconds map[string]int64
	err := json.Unmarshal(e.Value, &seconds)
	d := SavedDependencies{Workload: Workload{Namespace: key[0], Kind: key[1], Name: key[2]}, Names: make(map[string]time.Time, len(seconds))}
	for name, s := range seconds {
		d.Names[name] = time.Unix(s, 0).UTC()
	}
	return d, err
}

// merger merges what a writer knows into the sections of the file.
type merger struct {
	now         time.Time
	old, merged []checkpointfile.Section
	dropped     int // owners for which there was no room
}

// mergeSaved returns an error if the old sections are damaged.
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

// addSmall adds a section with the first entries, as many as there is room for.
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
	held, err := decodeEntries(m.old, sectionCollects, decodeCollects)
	if err != nil {
		return err
	}
	answered := make(map[OwnerKey]time.Time, len(s.Infos))
	for _, i := range s.Infos {
		if i.Info != nil {
			answered[i.Key] = i.Info.Latest()
		}
	}
	for i := range held {
		if c := &held[i]; c.Failure != nil && c.Failure.Since.Before(answered[c.Key]) {
			c.Failure = nil
		}
	}
	all := make(map[OwnerKey]SavedCollects, len(held)+len(s.Past))
	for _, c := range slices.Concat(held, s.Past) {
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
		// The end is rounded up to a full second.
		e := checkpointfile.Entry{Key: key.String(), Seen: m.now.Unix(), Until: until.Add(time.Second - 1).Unix()}
		if e.Value, err = json.Marshal(&c); err != nil {
			return err
		}
		entries = append(entries, e)
	}
	m.addSmall(sectionCollects, entries)
	return nil
}

// merge returns what two agents know together of the same owner.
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

// mergeDependencies keeps the later use of each name. If there is no room for all
// workloads, those that called something last are kept.
func (m *merger) mergeDependencies(mine []SavedDependencies) error {
	held, err := decodeEntries(m.old, sectionDependencies, decodeDependencies)
	if err != nil {
		return err
	}
	all := make(map[Workload]map[string]time.Time, len(held)+len(mine))
	for _, d := range slices.Concat(held, mine) {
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
