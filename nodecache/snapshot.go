package nodecache

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/nodecache/internal/checkpointfile"
)

// SavedInfo is an owner's state in a [Checkpoint].
type SavedInfo struct {
	Key      OwnerKey
	Name     string // display name, such as ReplicaSet/a-5d9
	Workload Workload
	// Created is [Owner.Created]. Oldest is the creation time of the oldest pod that the owner has ever had.
	Created, Oldest time.Time
	// Info is the discovery result, or nil.
	Info *Info
	// Export, Declared and Policy come from the last pod, and Behind lists the owner's Services. They are used only
	// while the owner has no pods.
	Export   string
	Declared []Declared
	Policy   *Policy
	Behind   []SavedServicePorts
	// Until is when the info of an owner without pods expires. It is zero while the owner has pods, or while a later
	// revision inherits from it.
	Until time.Time
}

// SavedServicePorts is a [ServicePorts] with the name of its Service.
type SavedServicePorts struct {
	Service Name
	Ports   []uint16
	AnyPort bool
}

// savedOwner is the on-disk form of a SavedInfo. Fields added to Info are persisted automatically.
type savedOwner struct {
	Name     string
	Workload Workload
	Created  time.Time           `json:",omitzero"`
	Oldest   time.Time           `json:",omitzero"`
	Export   string              `json:",omitempty"`
	Policy   *Policy             `json:",omitempty"`
	Declared []Declared          `json:",omitempty"`
	Behind   []SavedServicePorts `json:",omitempty"`
	Unasked  bool                `json:",omitempty"` // there is no Info
	Info     Info                // without Files
	Files    [][][]byte          // the hashes of the files of each port, in the order of Info.All
}

// Snapshot returns the persistent state of every owner, in no particular order. It releases the lock between batches of
// owners, so it may miss concurrent changes.
func (d *Directory) Snapshot() []SavedInfo {
	var saved []SavedInfo
	d.eachOwner(func(rec *ownerRecord) {
		if !rec.isSaved() {
			return
		}
		common := rec.common()
		s := SavedInfo{
			Key: rec.key, Info: rec.info, Name: common.OwnerName, Workload: rec.workload, Created: rec.created, Oldest: rec.oldest,
			Export: common.Export, Declared: common.Declared, Policy: common.Policy,
		}
		if rec.isRetained() && !d.isInheritedFrom(rec) {
			s.Until = rec.expires
		}
		for _, p := range rec.services {
			s.Behind = append(s.Behind, SavedServicePorts{Service: p.Key(), Ports: p.Ports, AnyPort: p.AnyPort})
		}
		saved = append(saved, s)
	})
	return saved
}

// Restore loads owners that an earlier process saved, and returns how many it restored. It does not overwrite this
// process's results or interrupt a collect in progress. An owner without pods is kept until SavedInfo.Until, but no
// longer than [Options.Keep].
func (d *Directory) Restore(saved []SavedInfo, now time.Time) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := 0
	for i := range saved {
		s := &saved[i]
		rec := d.owners[s.Key]
		switch {
		case rec != nil && (rec.isSaved() || s.Info == nil || rec.knowledge != Unknown && rec.knowledge != Failed):
			continue
		case rec == nil && (s.Info == nil && len(s.Declared) == 0 && s.Policy == nil || !s.Until.IsZero() && !now.Before(s.Until)):
			continue
		}
		restored := rec == nil
		if restored {
			rec = d.restoreOwner(s, now)
		}
		if s.Info != nil {
			info := *s.Info
			info.Origin = OriginCheckpoint
			d.setInfo(rec, &info)
		}
		if restored {
			rec.lastInfo = withDeclared(rec.info, s.Declared)
			d.addRevision(rec)
			d.notifyRevisions(rec)
		} else {
			rec.knowledge, rec.failure = knowledgeOf(rec.info), Failure{}
			rec.oldest = earlier(rec.oldest, s.Oldest)
		}
		d.knowledgeChanged(s.Key)
		n++
	}
	return n
}

// restoreOwner adds an owner without pods. d.mu must be held.
func (d *Directory) restoreOwner(s *SavedInfo, now time.Time) *ownerRecord {
	rec := &ownerRecord{key: s.Key, workload: s.Workload, created: s.Created, oldest: s.Oldest}
	var endpoints []PodEndpoint
	for _, p := range s.Behind {
		service := &KubeService{Namespace: p.Service.Namespace, Name: p.Service.Name}
		endpoints = append(endpoints, PodEndpoint{Service: &ServicePorts{KubeService: service, Ports: p.Ports, AnyPort: p.AnyPort}})
	}
	d.setServices(rec, endpoints) // before setting last, so that this does not count as a change to save
	rec.last = &Common{OwnerName: s.Name, Export: s.Export, Declared: s.Declared, Policy: s.Policy}
	rec.expires = now.Add(d.keep)
	if !s.Until.IsZero() && s.Until.Before(rec.expires) {
		rec.expires = s.Until
	}
	d.hasPolicies = d.hasPolicies || s.Policy != nil
	d.owners[s.Key] = rec
	return rec
}

// InfoChanges returns a counter that increases whenever the result of [Directory.Snapshot] changes. While it stays the
// same, there is nothing new to save.
func (d *Directory) InfoChanges() uint64 {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.infoChanges
}

// mergeInfos merges the infos, and the descriptor files that they need.
func (m *merger) mergeInfos(infos []SavedInfo) error {
	section := checkpointfile.Find(m.old, sectionInfo)
	existing, err := section.ParseEntries()
	if err != nil {
		return err
	}
	files, err := decodeFiles(m.old)
	if err != nil {
		return err
	}
	unmerged := make(map[string]*checkpointfile.Entry, len(existing))
	for i := range existing {
		unmerged[existing[i].Key] = &existing[i]
	}
	var entries, needed []checkpointfile.Entry
	isNeeded := map[string]bool{}
	size := 0
	add := func(e checkpointfile.Entry, hashes [][]byte) {
		var more []checkpointfile.Entry
		added := e.Size()
		for _, hash := range hashes {
			if file := (checkpointfile.Entry{Key: string(hash), Value: files[string(hash)]}); !isNeeded[file.Key] {
				isNeeded[file.Key] = true
				more = append(more, file)
				added += file.Size()
			}
		}
		if size+added > checkpointfile.MaxSize/2 {
			for _, file := range more {
				delete(isNeeded, file.Key)
			}
			m.dropped++
			return
		}
		size += added
		entries, needed = append(entries, e), append(needed, more...)
	}

	hashes := map[unique.Handle[string]][]byte{}
	for i := range infos {
		s := &infos[i]
		e := checkpointfile.Entry{Key: s.Key.String(), Seen: m.now.Unix()}
		if s.Info != nil && !s.Info.Collected.IsZero() {
			e.Stamp = s.Info.Collected.UnixNano()
		}
		if !s.Until.IsZero() {
			e.Until = s.Until.Unix()
		}
		previous := unmerged[e.Key]
		delete(unmerged, e.Key)
		if previous != nil && previous.Stamp > e.Stamp { // another agent has a more recent result
			if needs, ok := fileHashes(previous, files); ok {
				e.Stamp, e.Value = previous.Stamp, previous.Value
				add(e, needs)
				continue
			}
		}
		v := savedOwner{
			Name: s.Name, Workload: s.Workload, Created: s.Created, Oldest: s.Oldest,
			Export: s.Export, Declared: s.Declared, Policy: s.Policy, Behind: s.Behind, Unasked: s.Info == nil,
		}
		if s.Info != nil {
			v.Info = s.Info.clonePorts()
		}
		for p := range v.Info.All() {
			var ofPort [][]byte
			for _, f := range p.Files {
				if hashes[f] == nil {
					hash := sha256.Sum256([]byte(f.Value()))
					hashes[f] = hash[:]
					if _, ok := files[string(hash[:])]; !ok {
						files[string(hash[:])] = []byte(f.Value())
					}
				}
				ofPort = append(ofPort, hashes[f])
			}
			v.Files = append(v.Files, ofPort)
			p.Files = nil
		}
		if e.Value, err = json.Marshal(&v); err != nil {
			return err
		}
		add(e, slices.Concat(v.Files...))
	}
	for _, e := range existing {
		if unmerged[e.Key] == nil {
			continue
		}
		e.Seen = min(e.Seen, m.now.Unix()) // a clock may have been wrong
		if e.Until != 0 && e.Until <= m.now.Unix() || m.now.Unix()-e.Seen > int64(unseenTTL/time.Second) {
			continue
		}
		if needs, ok := fileHashes(&e, files); ok {
			add(e, needs)
		}
	}
	m.addKeyed(sectionInfo, entries)
	m.addKeyed(sectionFiles, needed)
	return nil
}

// fileHashes returns the hashes of the files that an entry references, or false if any file is missing.
func fileHashes(e *checkpointfile.Entry, files map[string][]byte) ([][]byte, bool) {
	var v struct{ Files [][][]byte }
	if json.Unmarshal(e.Value, &v) != nil {
		return nil, false
	}
	hashes := slices.Concat(v.Files...)
	for _, hash := range hashes {
		if _, ok := files[string(hash)]; !ok {
			return nil, false
		}
	}
	return hashes, true
}

// fileLoader decodes infos and their descriptor files. A checkpoint can hold more descriptors than an agent keeps, so
// the loader stops at the default [DescriptorBudget].
type fileLoader struct {
	raw    map[string][]byte // by hash
	loaded map[string]unique.Handle[string]
	bytes  int // total size of loaded
	budget DescriptorBudget
}

func (l *fileLoader) decodeInfo(e *checkpointfile.Entry) (s SavedInfo, err error) {
	var v savedOwner
	if err := json.Unmarshal(e.Value, &v); err != nil {
		return s, err
	}
	s = SavedInfo{
		Name: v.Name, Workload: v.Workload, Created: v.Created, Oldest: v.Oldest,
		Export: v.Export, Declared: v.Declared, Policy: v.Policy, Behind: v.Behind,
	}
	if s.Key, err = ParseOwnerKey(e.Key); err != nil {
		return s, err
	}
	if e.Until != 0 {
		s.Until = time.Unix(e.Until, 0)
	}
	// Sort the lists again, because lookups use binary search.
	for i := range s.Declared {
		slices.Sort(s.Declared[i].Services)
	}
	if v.Unasked {
		return s, nil
	}
	s.Info = &v.Info
	for p := range v.Info.All() {
		if len(v.Files) == 0 {
			return s, errors.New("ports and files do not match")
		}
		if err := l.setFiles(p, v.Files[0]); err != nil {
			return s, err
		}
		slices.SortFunc(p.Files, func(a, b unique.Handle[string]) int { return cmp.Compare(a.Value(), b.Value()) })
		slices.SortFunc(p.Services, func(a, b Service) int { return cmp.Compare(a.Name, b.Name) })
		v.Files = v.Files[1:]
	}
	for i := -1; i < len(v.Info.Variants); i++ {
		slices.SortFunc(v.Info.portsOf(i), func(a, b PortInfo) int { return cmp.Compare(a.Port, b.Port) })
	}
	return s, nil
}

// setFiles sets the files of a port, or the reason why they are omitted.
func (l *fileLoader) setFiles(p *PortInfo, hashes [][]byte) error {
	p.Files = nil
	size, more := 0, 0
	for _, hash := range hashes {
		raw, ok := l.raw[string(hash)]
		if !ok {
			return errors.New("missing descriptor file")
		}
		size += len(raw)
		if _, ok := l.loaded[string(hash)]; !ok {
			more += len(raw)
		}
	}
	switch {
	case size > l.budget.Port:
		p.omitFiles(OmittedByPort)
		return nil
	case l.bytes+more > l.budget.Total:
		p.omitFiles(OmittedByTotal)
		return nil
	}
	for _, hash := range hashes {
		f, ok := l.loaded[string(hash)]
		if !ok {
			f = unique.Make(string(l.raw[string(hash)]))
			l.loaded[string(hash)] = f
		}
		p.Files = append(p.Files, f)
	}
	l.bytes += more
	return nil
}
