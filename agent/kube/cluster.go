package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/connrotation"
	"k8s.io/klog/v2"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/kube/internal/outage"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// namespacesWait limits how long the pod list waits for the namespace list. Namespaces load first so that no pod is
// queried in a namespace that disables reflection.
const namespacesWait = 3 * time.Second

// stopWait limits how long Run waits for reflectors after ctx is done. Some client-go backoffs ignore cancellation.
const stopWait = time.Second

// unstreamedListMemory is the memory needed per pod for a non-streamed list, in bytes, measured with 8 kB pods.
const unstreamedListMemory = 20 << 10

// Cluster is the source that watches the API server.
type Cluster struct {
	store     *Store
	log       *slog.Logger
	userAgent string // includes the binary's version

	pods, namespaces, services, slices *resourceWatch
	gateway                            *gatewayWatches
	policies                           *policyWatch
	lean                               *leanWatch // if nil, all pods are watched regardless of cluster size
	outage                             *outage.Outage
	onServed                           func(at time.Time) // see AnnounceWith; may be nil
	httpClient                         *http.Client       // shared by all watches, so that they use one connection
	connections                        *connrotation.ConnectionTracker
	apiServer                          *outage.Dialer
	listsNotStreamed                   atomic.Bool // the API server does not stream lists of pods

	synced, current chan struct{}
	podsCurrent     chan struct{} // closed before current

	// mu protects the fields below.
	mu           sync.Mutex
	clusterID    string // UID of the kube-system namespace; empty until known
	podsVersion  uint64 // resourceVersion of the pod watch; 0 before the first list
	resumeTarget uint64 // version at which the checkpointed pods have caught up
	checkpoint   nodecache.SavedPods
	resumed      bool // the checkpointed pods are in the store
	reflectors   map[*cache.Reflector]context.CancelFunc
	// currentScheduled is set once podsCurrent is certain to be closed without further events.
	currentScheduled bool
}

// apiServerService is the Service of the API server.
var apiServerService = nodecache.Name{Namespace: "default", Name: "kubernetes"}

// NewCluster returns a source that watches the API server, with the user agent "fingerpost/<version>". It does not
// connect until Run. Connection errors are reported by Status and retried. log may be nil.
func NewCluster(config *rest.Config, version string, store *Store, log *slog.Logger) (*Cluster, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	kubeclient.DisableReadAhead()
	config = rest.CopyConfig(config)
	config.NegotiatedSerializer = podrecord.Codecs{NegotiatedSerializer: kubeclient.Codecs(corev1.AddToScheme, discoveryv1.AddToScheme)}
	config.ContentType = runtime.ContentTypeProtobuf
	config.AcceptContentTypes = runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON
	config.UserAgent = "fingerpost/" + version
	config.QPS = -1 // a few watches need no rate limit
	apiServer := new(outage.Dialer)
	dial := apiServer.Dial
	if config.Dial != nil {
		dial = config.Dial
	}
	dialer := connrotation.NewDialer(dial)
	config.Dial = dialer.DialContext
	httpClient, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, fmt.Errorf("failed to create the API server client: %w", err)
	}
	core, err := newClient(config, httpClient, corev1.SchemeGroupVersion)
	if err != nil {
		return nil, err
	}
	discovery, err := newClient(config, httpClient, discoveryv1.SchemeGroupVersion)
	if err != nil {
		return nil, err
	}
	c := &Cluster{
		httpClient:  httpClient,
		connections: dialer.ConnectionTracker,
		apiServer:   apiServer,
		store:       store,
		log:         log,
		userAgent:   config.UserAgent,
		synced:      make(chan struct{}),
		current:     make(chan struct{}),
		podsCurrent: make(chan struct{}),
		reflectors:  map[*cache.Reflector]context.CancelFunc{},
	}
	c.outage = outage.New(func(at time.Time) {
		if c.onServed != nil {
			c.onServed(at)
		}
	})
	c.pods = c.newResourceWatch("pods", core, store.names, c.applyPod)
	c.namespaces = c.newResourceWatch("namespaces", core, store.namespaceObjects, c.applyNamespace)
	c.namespaces.onListed = store.localChanged.Notify
	c.services = c.newResourceWatch("services", core, store.dir.ServiceNames, applyKept(c.upsertService, store.RemoveService))
	c.slices = c.newResourceWatch("endpointslices", discovery, store.dir.SliceNames, applyKept(c.upsertSlice, store.RemoveSlice))
	if c.policies, err = c.newPolicyWatch(config); err != nil {
		return nil, err
	}
	c.gateway, err = c.newGatewayWatches(config)
	return c, err
}

// upsertService stores a Service, and passes the API server's ClusterIPs to the dialer.
func (c *Cluster) upsertService(s *nodecache.KubeService) {
	if s.Key() == apiServerService {
		c.apiServer.SetClusterIPs(s.ClusterIPs)
	}
	c.store.UpsertService(s)
}

// upsertSlice stores an EndpointSlice, and passes the API server's endpoints to the dialer.
func (c *Cluster) upsertSlice(s *nodecache.EndpointSlice) {
	if s.Service == apiServerService.Name && s.Namespace == apiServerService.Namespace {
		var servers []netip.AddrPort
		for _, e := range s.Endpoints {
			for _, port := range s.Ports {
				if e.Ready && len(e.Addrs) > 0 {
					servers = append(servers, netip.AddrPortFrom(e.Addrs[0], port.Port))
				}
			}
		}
		c.apiServer.SetServers(servers)
	}
	c.store.UpsertSlice(s)
}

// AnnounceWith sets the function that notifies other agents when this agent reaches the API server again after an
// outage. Call it before Run. announce must not block.
func (c *Cluster) AnnounceWith(announce func(at time.Time)) { c.onServed = announce }

// Hint tells the source that another agent has reached the API server again. During an outage, the source then retries
// within a second, or sooner in small clusters. A wrong hint costs one request, and hints are limited to one every few
// seconds. Hint is safe for concurrent use.
func (c *Cluster) Hint() {
	if c.outage.Hint(min(podsTime(c.store.Len()), outage.MeanPause)) {
		c.log.Info("another agent reached the API server; retrying now")
	}
}

func newClient(config *rest.Config, httpClient *http.Client, gv schema.GroupVersion) (*rest.RESTClient, error) {
	config = rest.CopyConfig(config)
	if gv.Group == gateway.Group || gv.Group == authz.Group { // custom resources are not served in protobuf
		config.ContentType, config.AcceptContentTypes = runtime.ContentTypeJSON, runtime.ContentTypeJSON
	}
	return kubeclient.NewREST(config, httpClient, gv, config.NegotiatedSerializer)
}

// allWatches returns all watches, each ordered before any watch whose queue it feeds.
func (c *Cluster) allWatches() (watches []*resourceWatch) {
	if c.lean != nil {
		watches = append(watches, c.lean.node, c.lean.agents)
	}
	watches = append(watches, c.pods, c.namespaces, c.services, c.slices, c.policies.resourceWatch)
	for _, k := range c.gateway.kinds {
		watches = append(watches, k.resourceWatch)
	}
	return watches
}

// Synced implements [Source].
func (c *Cluster) Synced() <-chan struct{} { return c.synced }

// Current implements [Source].
func (c *Cluster) Current() <-chan struct{} { return c.current }

// KnowsNamespaces reports whether a namespace list has been applied. The source can be synced and current without one,
// in which case pods that inherit strict mode from their namespace appear permissive.
func (c *Cluster) KnowsNamespaces() bool { return c.namespaces.listed.Load() }

// Status implements [Source]. Pod watch errors take precedence over other errors.
func (c *Cluster) Status() Status {
	st := c.WatchStatus()
	st.setStates(c.gateway.state(), c.policies.state())
	return st
}

// WatchStatus is [Cluster.Status] without the descriptions of routes and policies, which take time for each policy.
func (c *Cluster) WatchStatus() Status {
	st := Status{Kind: "kube", Pods: c.store.Len()}
	for _, w := range c.allWatches() {
		st.Pending += w.queue.len()
	}
	st.Synced, st.PodWatch.Role = notify.IsClosed(c.synced), string(podrelay.RoleAll)
	pods := []*resourceWatch{c.pods}
	if c.lean.hasStarted() {
		pods = c.lean.describe(&st)
	}
	for _, w := range append(pods, c.namespaces, c.services, c.slices) {
		if since, err := w.health.staleSince(); st.Error == "" && !since.IsZero() {
			st.setStale(since, err)
		}
	}
	if c.listsNotStreamed.Load() {
		st.Warning = fmt.Sprintf("the API server does not stream lists (the WatchList feature gate is disabled); "+
			"listing all pods uses about %d MB of memory", max(1, st.Pods*unstreamedListMemory>>20))
	}
	st.RoutesCurrent = c.services.health.isCurrent() && c.gateway.isCurrent()
	return st
}

// Refresh blocks until all changes received before the call are applied, or ctx is done. It returns immediately if the
// source is not synced yet.
func (c *Cluster) Refresh(ctx context.Context) {
	if !notify.IsClosed(c.synced) {
		return
	}
	for _, w := range c.allWatches() {
		if w.queue.waitApplied(ctx) != nil {
			return
		}
	}
}

// Run implements [Source].
func (c *Cluster) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// watchHealth already logs each reflector error once.
	ctx = klog.NewContext(ctx, logr.FromSlogHandler(klogHandler{c.log.Handler(), slog.LevelDebug}))
	c.pods.health.startList()
	var workers, reflectors sync.WaitGroup
	workers.Go(func() { c.waitSynced(ctx) })
	for _, w := range c.allWatches() {
		workers.Go(func() { w.queue.work(ctx, w.apply) })
		if w.stored != nil {
			workers.Go(func() { w.stored.fetchWanted(ctx) })
		}
	}
	reflectors.Go(func() { c.gateway.run(ctx) })
	reflectors.Go(func() { c.policies.run(ctx) })
	for _, w := range []*resourceWatch{c.services, c.slices} {
		reflectors.Go(func() { c.runReflector(ctx, w.newReflectorStore(), w.handleListError) })
	}
	reflectors.Go(func() {
		c.runReflector(ctx, c.namespaces.newReflectorStore(), func(error) { c.namespaces.closeSynced() })
	})
	checkpoint := make(chan *resumption, 1)
	reflectors.Go(func() { checkpoint <- c.readCheckpoint() })
	isLarge := make(chan bool, 1)
	reflectors.Go(func() { isLarge <- c.lean.isClusterLarge(ctx) })
	select {
	case <-c.namespaces.synced:
	case <-time.After(namespacesWait):
	case <-ctx.Done():
	}
	reflectors.Go(func() {
		if c.lean != nil {
			c.lean.run(ctx, <-isLarge, c.checkCluster(<-checkpoint))
		} else {
			c.watchAllPods(ctx, c.checkCluster(<-checkpoint))
		}
	})
	<-ctx.Done()
	workers.Wait()
	stopped := make(chan struct{})
	go func() { reflectors.Wait(); close(stopped) }()
	select {
	case <-stopped:
	case <-time.After(stopWait):
	}
	c.connections.CloseAll()
	return nil
}

// waitSynced closes synced once all initial lists are applied, and then closes current once the pods have caught up.
func (c *Cluster) waitSynced(ctx context.Context) {
	if !waitSynced(ctx, c.pods, c.services, c.slices) {
		return
	}
	c.gateway.waitSynced(ctx)
	close(c.synced)
	select {
	case <-c.podsCurrent:
		close(c.current)
	case <-ctx.Done():
	}
}

// watchAllPods watches all pods until ctx is done. resume may be nil.
func (c *Cluster) watchAllPods(ctx context.Context, resume *resumption) {
	if resume != nil {
		defer resume.running.Wait()
		resume.running.Go(func() { resume.requestBookmark(ctx) })
	}
	c.runReflector(ctx, c.newPodStore(ctx, resume), func(error) {})
}

// newPodStore returns the store for the cluster-wide pod reflector that runs with ctx.
func (c *Cluster) newPodStore(ctx context.Context, resume *resumption) *reflectorStore {
	return &reflectorStore{resourceWatch: c.pods, resume: resume, onVersion: c.setPodsVersion, onReplace: func(objects []podrecord.Object, version string) error {
		if c.lean.hasStarted() && !c.lean.watch.Detach(ctx) {
			return ctx.Err()
		}
		c.replacePods(objects)
		c.setPodsVersion(version)
		c.scheduleSynced(true)
		return nil
	}}
}

// replacePods applies a complete pod list. The first list bypasses the queue, which would double the cost: there is
// nothing to delete or reorder yet.
func (c *Cluster) replacePods(objects []podrecord.Object) {
	if c.store.Len() > 0 || !c.pods.queue.isIdle() {
		c.pods.queue.replace(objects, c.store.names)
		return
	}
	records := make([]*podrecord.Pod, len(objects))
	for i, o := range objects {
		records[i] = o.(*podrecord.Pod)
	}
	c.store.reserve(len(records))
	c.store.upsertAll(podrecord.GroupByOwner(records))
}

func asObjects(pods []*podrecord.Pod) []podrecord.Object {
	objects := make([]podrecord.Object, len(pods))
	for i, p := range pods {
		objects[i] = p
	}
	return objects
}

func (c *Cluster) applyPod(name nodecache.Name, ch change) {
	before := c.store.Pod(name.Namespace, name.Name)
	if ch.object == nil {
		c.store.Remove(name.Namespace, name.Name, ch.deletedUIDs...)
	} else {
		c.store.Upsert((*Record)(ch.object.(*podrecord.Pod)))
	}
	if now := c.store.Pod(name.Namespace, name.Name); c.lean != nil && now != before {
		c.lean.server.Publish(name, (*podrecord.Pod)(now))
	}
}

func (c *Cluster) applyNamespace(name nodecache.Name, ch change) {
	if ch.object == nil {
		c.store.removeNamespace(name.Name)
		return
	}
	kept := ch.object.(*podrecord.Kept)
	if name.Name == metav1.NamespaceSystem {
		c.mu.Lock()
		c.clusterID = kept.UID
		c.mu.Unlock()
	}
	c.store.setNamespace(name.Name, kept.UID, kept.Value.(podrecord.Namespace))
}

// Pod implements [ObjectReader].
func (c *Cluster) Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	pod := &corev1.Pod{}
	return pod, readJSON(ctx, c.pods.client.Get().Namespace(namespace).Resource("pods").Name(name), "application/json", pod)
}

// Service implements [ObjectReader].
func (c *Cluster) Service(ctx context.Context, namespace, name string) (*corev1.Service, error) {
	s := &corev1.Service{}
	return s, readJSON(ctx, c.services.client.Get().Namespace(namespace).Resource("services").Name(name), "application/json", s)
}

// PodMetadata implements [ObjectReader].
func (c *Cluster) PodMetadata(ctx context.Context, namespace string) ([]metav1.PartialObjectMetadata, error) {
	list := metav1.PartialObjectMetadataList{}
	err := readJSON(ctx, c.pods.client.Get().Namespace(namespace).Resource("pods").Param("limit", fmt.Sprint(maxPodMetadata)),
		"application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", &list)
	return list.Items, err
}

// readJSON reads a full object. It bypasses the client's codecs, which reduce pods to their cached form.
func readJSON(ctx context.Context, r *rest.Request, accept string, into any) error {
	body, err := r.SetHeader("Accept", accept).Do(ctx).Raw()
	switch {
	case apierrors.IsNotFound(err):
		return ErrNoObject
	case err != nil:
		return err
	}
	return json.Unmarshal(body, into)
}

// BridgeKlog redirects client-go's logging to log: errors at warning level and everything else at debug level. Call it
// once, before any source runs. It is not safe for concurrent use.
func BridgeKlog(log *slog.Logger) {
	klog.SetSlogLogger(slog.New(klogHandler{log.Handler(), slog.LevelWarn}))
}

// klogHandler lowers the level of client-go's log records.
type klogHandler struct {
	slog.Handler
	errors slog.Level // the level used for errors
}

func (h klogHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && h.Handler.Enabled(ctx, h.lowered(level))
}

func (h klogHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = h.lowered(r.Level)
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil // a caller may not have called Enabled
	}
	return h.Handler.Handle(ctx, r)
}

func (h klogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return klogHandler{h.Handler.WithAttrs(attrs), h.errors}
}

func (h klogHandler) WithGroup(name string) slog.Handler {
	return klogHandler{h.Handler.WithGroup(name), h.errors}
}

func (h klogHandler) lowered(level slog.Level) slog.Level {
	if level > slog.LevelInfo {
		return h.errors
	}
	return slog.LevelDebug
}
