package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "k8s.io/apimachinery/pkg/util/json"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/kube/internal/filewatch"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/manifest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// File is the source that reads Kubernetes objects from a file, or from the *.yaml, *.yml and
// *.json files of a directory and the directories in it, and again after each change. The files
// are one snapshot: if one of them cannot be read, nothing changes.
type File struct {
	path    string
	store   *Store
	log     *slog.Logger
	watcher *filewatch.Watcher
	synced  chan struct{}

	// The goroutine of Load and Run owns these fields.
	loaded      *fileState // by Load, to be applied by Run
	seed        maphash.Seed
	hash        uint64 // of the files that were read last
	loggedError string

	// mu protects status.
	mu     sync.Mutex
	status Status
}

// NewFile returns a source that reads path, a file or a directory. A nil log discards.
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

// Load reads the files and applies nothing yet. The error has one line, which names the file and
// the line in it. Load can be called once, before Run.
func (f *File) Load() (err error) {
	f.loaded, err = f.read()
	return err
}

// Run implements [Source]. It returns the error of [File.Load] if the files cannot be read at
// first.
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

// Refresh returns when all changes that were made to the files before the call are applied or
// refused, or when ctx ends.
func (f *File) Refresh(ctx context.Context) { f.watcher.Refresh(ctx) }

// reload applies the files as they are now, or reports why it cannot.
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
			f.log.Warn("file source keeps its last good state", "error", err)
		}
	case state != nil:
		f.apply(state)
		if f.loggedError != "" {
			f.loggedError = ""
			f.log.Info("file source is good again", "path", f.path)
		}
	}
}

// read returns nil if the files are as they were when they were last read without an error.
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
	sum := cmp.Or(hash.Sum64(), 1) // 0 is none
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
	f.hash = sum
	return state, nil
}

func parseObjects(files []filewatch.File) ([]*manifest.Object, error) {
	var snapshot manifest.Snapshot
	for i, file := range files {
		err := snapshot.Add(file.Path, file.Data)
		if errors.Is(err, manifest.ErrEmpty) {
			err = errors.New("is empty; an empty world is `items: []`")
		}
		if err != nil {
			return nil, fmt.Errorf("source file %q: %w", file.Path, err)
		}
		files[i].Data = nil
	}
	return snapshot.Objects(), nil
}

// apply makes the store hold the state, object by object. Over all kinds, additions come before
// removals: when a route moves to another Service, it does so before the old Service, its
// EndpointSlices and its pods are removed.
func (f *File) apply(state *fileState) {
	f.store.updatePolicies(f.store.Policies().Names(), state.policies...)
	f.store.Policies().SetKnown()
	for _, ns := range f.store.namespacesWithSettings() {
		f.store.setNamespace(ns.Name, state.namespaces[ns.Name])
	}
	for ns, settings := range state.namespaces {
		f.store.setNamespace(ns, settings)
	}
	f.store.setLocalTopology(state.nodes[f.store.node])
	held := f.store.names()
	if len(held) == 0 { // then the ports that Services mark as gRPC can come before the pods
		f.addServices(state)
	}
	for _, r := range state.pods {
		if r.State == nodecache.Serving {
			f.store.Upsert((*Record)(r))
		}
	}
	f.addServices(state)
	f.applyRoutes(state)
	for _, r := range state.pods {
		if r.State != nodecache.Serving {
			f.store.Upsert((*Record)(r))
		}
	}
	for _, name := range held {
		if state.pods[name] == nil {
			f.store.Remove(name.Namespace, name.Name)
		}
	}
	f.removeServices(state)
	warning := state.warning()
	f.mu.Lock()
	before := f.status.Warning
	f.status.Ignored, f.status.Warning = state.ignored, warning
	f.status.Error, f.status.Since = "", time.Time{}
	f.mu.Unlock()
	if warning != "" && warning != before {
		f.log.Warn("file source has no pods", "path", f.path, "found", warning)
	}
}

// addServices adds Services and endpoints, and removes no endpoint.
func (f *File) addServices(state *fileState) {
	for _, s := range state.services {
		f.store.UpsertService(s)
	}
	for _, s := range state.slices {
		f.store.UpsertSlice(f.withOldEndpoints(s))
	}
}

// withOldEndpoints returns the slice with the endpoints that the directory has under its name and
// that are missing in it.
func (f *File) withOldEndpoints(s *nodecache.EndpointSlice) *nodecache.EndpointSlice {
	v := f.store.dir.Service(nodecache.Name{Namespace: s.Namespace, Name: s.Service})
	if v == nil {
		return s
	}
	out := *s
	for _, old := range v.Slices {
		if old.Name != s.Name {
			continue
		}
		for _, e := range old.Endpoints {
			isSame := func(n nodecache.Endpoint) bool { return n.Pod == e.Pod && slices.Equal(n.Addrs, e.Addrs) }
			if !slices.ContainsFunc(s.Endpoints, isSame) {
				out.Endpoints = append(slices.Clip(out.Endpoints), e)
			}
		}
	}
	return &out
}

// removeServices removes what addServices has left. It comes after the removal of pods: the
// directory remembers to which Services a removed pod belonged.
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

// applyRoutes applies grants first, so that no route is refused for a moment.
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
	for _, o := range slices.Backward(objects) { // of several the last one counts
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
