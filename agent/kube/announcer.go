package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// Delays of an [Announcer]. The first delay staggers agents that start together. The delay doubles, up to the maximum,
// after each failure and each time the annotation is removed. Delays are jittered by 50%.
const (
	firstPause = time.Second / 2
	minPause   = time.Second
	maxPause   = 5 * time.Minute
)

// fullPauseAgents is the number of agents that need all of firstPause. Smaller clusters scale the delay down and
// produce the same request rate.
const fullPauseAgents = 5000

// AnnouncerOptions configures an [Announcer]. All fields except State are required.
type AnnouncerOptions struct {
	Namespace, Pod string // the pod that this agent runs in
	Node           string // this agent's node
	Text           string // the annotation value; see [FormatPeer]
	// State, if set, is called after each attempt, never concurrently. It receives nil if the pod has the annotation,
	// or a single-line error.
	State func(error)
}

// Announcer writes the [PeerAnnotation] to this agent's pod, and restores it if it is removed. Its methods are safe for
// concurrent use.
type Announcer struct {
	o      AnnouncerOptions
	client rest.Interface
	lost   chan struct{} // capacity 1
	agents chan int      // capacity 1; see SetMaxAgents

	// mu protects the fields below.
	mu   sync.Mutex
	uid  types.UID // UID of this agent's pod; empty before the first attempt
	seen bool      // the watch has delivered the correct annotation
}

// NewAnnouncer returns an Announcer. It does not connect to the API server until Run.
func NewAnnouncer(config *rest.Config, o AnnouncerOptions) (*Announcer, error) {
	client, err := kubeclient.NewREST(config, nil, corev1.SchemeGroupVersion, kubeclient.Codecs(corev1.AddToScheme))
	if err != nil {
		return nil, err
	}
	if o.State == nil {
		o.State = func(error) {}
	}
	return &Announcer{o: o, client: client, lost: make(chan struct{}, 1), agents: make(chan int, 1)}, nil
}

// Run maintains the annotation until ctx is done.
func (a *Announcer) Run(ctx context.Context) {
	retry := backoff.Doubling(minPause, maxPause)
	for pause := firstPause; a.wait(ctx, pause); pause = retry.Step() {
		started := time.Now()
		err := a.writeAnnotation(ctx)
		if ctx.Err() != nil {
			return
		}
		a.o.State(err)
		if err != nil {
			continue
		}
		select {
		case <-a.lost:
		case <-ctx.Done():
			return
		}
		if time.Since(started) > maxPause {
			retry = backoff.Doubling(minPause, maxPause)
		}
	}
}

// SetMaxAgents sets an upper bound on the number of agents starting together. A small bound shortens the initial delay,
// which matters because an agent without a checkpoint is not ready until peers know its key. SetMaxAgents does not
// block. Call it once.
func (a *Announcer) SetMaxAgents(n int) {
	select {
	case a.agents <- n:
	default:
	}
}

// wait sleeps for a jittered pause. It returns false if ctx is done first.
func (a *Announcer) wait(ctx context.Context, pause time.Duration) bool {
	delay := backoff.Jitter(pause)
	whole := time.After(delay)
	var share <-chan time.Time
	for {
		select {
		case n := <-a.agents:
			if pause == firstPause {
				share = time.After(delay * time.Duration(n) / fullPauseAgents)
			}
		case <-share:
			return true
		case <-whole:
			return true
		case <-ctx.Done():
			return false
		}
	}
}

// SyncPods checks the watched agent pods on this node, and triggers a rewrite if this agent's annotation is missing or
// wrong.
func (a *Announcer) SyncPods(pods []AgentPod) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.IndexFunc(pods, func(p AgentPod) bool { return a.uid != "" && p.UID == string(a.uid) })
	right := i >= 0 && FormatPeer(pods[i].At.Port(), pods[i].Key) == a.o.Text
	// The watch may still show the pod from before the write. The next attempt is then a no-op.
	if !right && (a.seen || i >= 0) {
		notify.Wake(a.lost)
	}
	a.seen = right
}

var errNotOwnPod = errors.New("not this agent's pod")

func (a *Announcer) writeAnnotation(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	name := fmt.Sprintf("%s/%s", a.o.Namespace, a.o.Pod)
	var pod corev1.Pod
	err := a.client.Get().Namespace(a.o.Namespace).Resource("pods").Name(a.o.Pod).Do(ctx).Into(&pod)
	switch {
	case err != nil:
		return fmt.Errorf("failed to get pod %s: %s", name, manifest.OneLine(err))
	case pod.Spec.NodeName != a.o.Node:
		return fmt.Errorf("pod %s is on node %q but this agent is on %q: %w; "+
			"set POD_NAME from metadata.name and NODE_NAME from spec.nodeName",
			name, pod.Spec.NodeName, a.o.Node, errNotOwnPod)
	}
	a.mu.Lock()
	a.uid = pod.UID
	a.mu.Unlock()
	if pod.Annotations[PeerAnnotation] == a.o.Text || pod.DeletionTimestamp != nil {
		return nil
	}
	// The UID makes the API server reject the patch if the pod was recreated with the same name.
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": pod.UID, "annotations": map[string]string{PeerAnnotation: a.o.Text},
	}})
	if err != nil {
		return err
	}
	err = a.client.Patch(types.MergePatchType).Namespace(a.o.Namespace).Resource("pods").Name(a.o.Pod).Body(patch).Do(ctx).Error()
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("missing RBAC permission to set annotation %s on pod %s; "+
			"apply the fingerpost-peer Role from the manifests: %s", PeerAnnotation, name, manifest.OneLine(err))
	}
	if err != nil {
		return fmt.Errorf("failed to set annotation %s on pod %s: %s", PeerAnnotation, name, manifest.OneLine(err))
	}
	return nil
}
