package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/kube/internal/filewatch"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

// File is a source that reads Kubernetes objects from a file, or recursively from the *.yaml, *.yml and *.json files in
// a directory, and reloads them on change. The files form one snapshot: if any file is invalid, no change is applied.
type File struct {
	path    string
	store   *Store
	log     *slog.Logger
	watcher *filewatch.Watcher
	synced  chan struct{}

	// The goroutine that calls Load and Run owns these fields.
	loaded         *fileState // set by Load, applied by Run
	seed           maphash.Seed
	hash           uint64 // hash of the files last read
	loggedError    string
	loggedProblems []string

	// mu protects status.
	mu     sync.Mutex
	status Status
}

// NewFile returns a source that reads path, which is a file or a directory. log may be nil.
func NewFile(path string, store *Store, log *slog.Logger) *File {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	path = filepath.Clean(path)
	return &File{
		path: path, store: store, log: log, watcher: filewatch.New(path, log), synced: make(chan struct{}), seed: maphash.MakeSeed(),
		status: Status{Kind: "file"},
	}
}

// Synced implements [Source].
func (f *File) Synced() <-chan struct{} { return f.synced }

// Current implements [Source].
func (f *File) Current() <-chan struct{} { return f.synced }

// Status implements [Source].
func (f *File) Status() Status {
	f.mu.Lock()
	st := f.status
	f.mu.Unlock()
	st.Pods = f.store.Len()
	st.setStates(health.OK, describePolicies(f.store.Policies()))
	if st.Error != "" {
		st.setStale(st.Since, st.Error)
	}
	return st
}

// Load reads the files without applying them. The error is a single line with the file name and line number. Load may
// be called once, before Run.
func (f *File) Load() (err error) {
	f.loaded, err = f.read()
	return err
}

// Run implements [Source]. It returns the error from [File.Load] if the initial read fails.
func (f *File) Run(ctx context.Context) error {
	if f.loaded == nil {
		if err := f.Load(); err != nil {
			return err
		}
	}
	f.apply(f.loaded)
	f.loaded = nil
	f.mu.Lock()
	f.status.Synced = true
	f.mu.Unlock()
	close(f.synced)
	f.watcher.Run(ctx, f.reload)
	return nil
}

// Refresh blocks until all file changes made before the call are applied or rejected, or ctx is done.
func (f *File) Refresh(ctx context.Context) { f.watcher.Refresh(ctx) }

// reload applies the current files, or records the error.
func (f *File) reload() {
	state, err := f.read()
	switch {
	case err != nil:
		f.mu.Lock()
		if f.status.Error == "" {
			f.status.Since = time.Now()
		}
		f.status.Error = err.Error()
		f.mu.Unlock()
		if f.loggedError != err.Error() {
			f.loggedError = err.Error()
			f.log.Warn("failed to reload the file source; keeping the last valid state", "error", err)
		}
	case state != nil:
		f.apply(state)
		if f.loggedError != "" {
			f.loggedError = ""
			f.log.Info("file source is valid again", "path", f.path)
		}
	}
}

// read parses the files. It returns nil if they are unchanged since the last successful read.
func (f *File) read() (*fileState, error) {
	before := f.hash
	f.hash = 0
	files, err := filewatch.Read(f.path)
	if err != nil {
		return nil, err
	}
	var hash maphash.Hash
	hash.SetSeed(f.seed)
	for _, file := range files {
		maphash.WriteComparable(&hash, file.Path)
		maphash.WriteComparable(&hash, len(file.Data))
		_, _ = hash.Write(file.Data)
	}
	sum := cmp.Or(hash.Sum64(), 1) // 0 means no hash
	if sum == before {
		f.hash = sum
		return nil, nil
	}
	objects, err := parseObjects(files)
	if err != nil {
		return nil, err
	}
	state := newFileState()
	for _, o := range objects {
		if err := state.add(o); err != nil {
			return nil, fmt.Errorf("source file %q: %w", o.File, o.Errorf("%w", err))
		}
	}
	state.applyNodeLabels()
	state.checkServices()
	f.hash = sum
	return state, nil
}

func parseObjects(files []filewatch.File) ([]*manifest.Object, error) {
	var snapshot manifest.Snapshot
	for i, file := range files {
		err := snapshot.Add(file.Path, file.Data)
		if errors.Is(err, manifest.ErrEmpty) {
			err = errors.New("file is empty; use `items: []` for an empty cluster")
		}
		if err != nil {
			return nil, fmt.Errorf("source file %q: %w", file.Path, err)
		}
		files[i].Data = nil
	}
	return snapshot.Objects(), nil
}

// apply updates the store to match state, object by object. Additions of all kinds precede removals, so a route moves
// to a new Service before the old Service, its EndpointSlices and its pods are removed.
func (f *File) apply(state *fileState) {
	f.store.updatePolicies(f.store.Policies().Names(), state.policies...)
	f.store.setPoliciesKnown()
	for _, ns := range f.store.namespaceObjects() {
		if _, ok := state.namespaces[ns.Name]; !ok {
			f.store.removeNamespace(ns.Name)
		}
	}
	for ns, settings := range state.namespaces {
		f.store.setNamespace(ns, "", settings)
	}
	f.store.setLocalTopology(state.nodes[f.store.node])
	held := f.store.names()
	if len(held) == 0 { // on first load, apply the Services' gRPC port markers before the pods
		f.addServices(state)
	}
	serving, others := state.podsByState()
	f.store.upsertAll(serving)
	f.addServices(state)
	f.applyRoutes(state)
	f.store.upsertAll(others)
	for _, name := range held {
		if state.pods[name] == nil {
			f.store.Remove(name.Namespace, name.Name)
		}
	}
	f.removeServices(state)
	for _, text := range state.problems {
		if !slices.Contains(f.loggedProblems, text) {
			f.log.Warn(text)
		}
	}
	f.loggedProblems = state.problems
	warning := state.warning()
	f.mu.Lock()
	before := f.status.Warning
	f.status.Ignored, f.status.Warning = state.ignored, cmp.Or(warning, state.problemSummary())
	f.status.Error, f.status.Since = "", time.Time{}
	f.mu.Unlock()
	if warning != "" && warning != before {
		f.log.Warn("file source has no pods", "path", f.path, "found", warning)
	}
}

// podsByState returns the serving pods and the others. They are sorted, so that the pods of an owner form batches.
func (s *fileState) podsByState() (serving, others []*podrecord.Pod) {
	byName := func(a, b *podrecord.Pod) int { return a.Compare(&b.Pod) }
	for _, r := range slices.SortedFunc(maps.Values(s.pods), byName) {
		if r.State == nodecache.Serving {
			serving = append(serving, r)
		} else {
			others = append(others, r)
		}
	}
	return serving, others
}

// addServices adds Services and endpoints without removing any endpoints.
func (f *File) addServices(state *fileState) {
	for _, s := range state.services {
		f.store.UpsertService(s)
	}
	old := map[nodecache.Name]*nodecache.EndpointSlice{}
	for name := range state.services {
		if v := f.store.dir.Service(name); v != nil {
			for _, s := range v.Slices {
				old[nodecache.Name{Namespace: s.Namespace, Name: s.Name}] = s
			}
		}
	}
	for name, s := range state.slices {
		f.store.UpsertSlice(withOldEndpoints(s, old[name]))
	}
}

// withOldEndpoints returns a copy of the slice that also includes the endpoints of its previous version, which may be nil.
func withOldEndpoints(s, old *nodecache.EndpointSlice) *nodecache.EndpointSlice {
	if old == nil || old.Service != s.Service {
		return s
	}
	out := *s
	for _, e := range old.Endpoints {
		isSame := func(n nodecache.Endpoint) bool { return n.Pod == e.Pod && slices.Equal(n.Addrs, e.Addrs) }
		if !slices.ContainsFunc(s.Endpoints, isSame) {
			out.Endpoints = append(slices.Clip(out.Endpoints), e)
		}
	}
	return &out
}

// removeServices removes the obsolete Services, slices and endpoints. It runs after pods are removed, so that the
// directory can record which Services a removed pod belonged to.
func (f *File) removeServices(state *fileState) {
	for _, s := range state.slices {
		f.store.UpsertSlice(s)
	}
	for _, name := range f.store.dir.SliceNames() {
		if state.slices[name] == nil {
			f.store.RemoveSlice(name.Namespace, name.Name)
		}
	}
	for _, name := range f.store.dir.ServiceNames() {
		if state.services[name] == nil {
			f.store.RemoveService(name.Namespace, name.Name)
		}
	}
}

// applyRoutes applies grants before routes, so that no route is briefly rejected.
func (f *File) applyRoutes(state *fileState) {
	routes := f.store.Routes()
	for _, grants := range []bool{true, false} {
		for key, o := range state.gateway {
			if (key.kind == gateway.ReferenceGrant) == grants {
				routes.Upsert(o)
			}
		}
	}
	for _, kind := range gateway.Kinds {
		for _, name := range routes.Names(kind) {
			if state.gateway[gatewayKey{kind, name}] == nil {
				routes.Remove(kind, name)
			}
		}
	}
}

// Pod implements [ObjectReader].
func (f *File) Pod(_ context.Context, namespace, name string) (*corev1.Pod, error) {
	pod := &corev1.Pod{}
	return pod, f.findObject("Pod", namespace, name, pod)
}

// Service implements [ObjectReader].
func (f *File) Service(_ context.Context, namespace, name string) (*corev1.Service, error) {
	s := &corev1.Service{}
	return s, f.findObject("Service", namespace, name, s)
}

func (f *File) findObject(kind, namespace, name string, into any) error {
	objects, err := f.objects(kind, namespace)
	if err != nil {
		return err
	}
	for _, o := range slices.Backward(objects) { // the last duplicate wins
		if o.Name == name {
			return kjson.Unmarshal(o.JSON, into)
		}
	}
	return ErrNoObject
}

// PodMetadata implements [ObjectReader].
func (f *File) PodMetadata(_ context.Context, namespace string) ([]metav1.PartialObjectMetadata, error) {
	objects, err := f.objects("Pod", namespace)
	if err != nil {
		return nil, err
	}
	var pods []metav1.PartialObjectMetadata
	for _, o := range objects[:min(len(objects), maxPodMetadata)] {
		var pod metav1.PartialObjectMetadata
		if kjson.Unmarshal(o.JSON, &pod) == nil { // File.Run reports the error
			pod.Namespace = namespace
			pods = append(pods, pod)
		}
	}
	return pods, nil
}

// objects reads the objects of a kind in a namespace.
func (f *File) objects(kind, namespace string) ([]*manifest.Object, error) {
	files, err := filewatch.Read(f.path)
	if err != nil {
		return nil, err
	}
	objects, err := parseObjects(files)
	return slices.DeleteFunc(objects, func(o *manifest.Object) bool {
		return o.Kind != kind || cmp.Or(o.Namespace, metav1.NamespaceDefault) != namespace
	}), err
}
