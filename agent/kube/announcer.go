package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/manifest"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// The pauses of an [Announcer]. The first one is for all agents, since many start
// together. After a failure, and each time that the annotation is lost, the pause
// doubles up to the maximum. Half of each pause is random.
const (
	firstPause = time.Second / 2
	minPause   = time.Second
	maxPause   = 5 * time.Minute
)

// fullPauseAgents is the number of agents that need the whole of firstPause. Fewer agents
// send no more requests a second within their share of it.
const fullPauseAgents = 5000

// AnnouncerOptions configures an [Announcer]. All but State are required.
type AnnouncerOptions struct {
	Namespace, Pod string // of the pod that this agent runs in
	Node           string // of this agent
	Text           string // of the annotation, see [FormatPeer]
	// State is called after each attempt, one call after another: with nil if the pod has
	// the annotation, else with an error of one line. It can be nil.
	State func(error)
}

// Announcer writes the annotation [PeerAnnotation] on the pod of this agent, and again
// when it is lost. Its methods are safe for concurrent use.
type Announcer struct {
	o      AnnouncerOptions
	client rest.Interface
	lost   chan struct{} // capacity 1
	agents chan int      // capacity 1; see SetMaxAgents

	// mu protects the fields below.
	mu   sync.Mutex
	uid  types.UID // of the agent's own pod; empty before the first attempt
	seen bool      // the watch has shown the right annotation
}

// NewAnnouncer makes no connection before Run.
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

// Run writes the annotation until ctx ends.
func (a *Announcer) Run(ctx context.Context) {
	for pause := firstPause; a.wait(ctx, pause); {
		started := time.Now()
		err := a.writeAnnotation(ctx)
		if ctx.Err() != nil {
			return
		}
		a.o.State(err)
		pause = min(max(2*pause, minPause), maxPause)
		if err != nil {
			continue
		}
		select {
		case <-a.lost:
		case <-ctx.Done():
			return
		}
		if time.Since(started) > maxPause {
			pause = minPause
		}
	}
}

// SetMaxAgents says how many agents can start together at most. A small number shortens the
// pause before the first attempt: an agent without a checkpoint is not ready until other
// agents know its key. SetMaxAgents does not block, and is called once.
func (a *Announcer) SetMaxAgents(n int) {
	select {
	case a.agents <- n:
	default:
	}
}

// wait waits for a random time around pause. It returns false if ctx ends.
func (a *Announcer) wait(ctx context.Context, pause time.Duration) bool {
	delay := pause/2 + rand.N(pause)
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

// SyncPods compares the agents' pods of this node, as the watch shows them, with the
// annotation that this agent's pod should have.
func (a *Announcer) SyncPods(pods []AgentPod) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.IndexFunc(pods, func(p AgentPod) bool { return a.uid != "" && p.UID == string(a.uid) })
	right := i >= 0 && FormatPeer(pods[i].At.Port(), pods[i].Key) == a.o.Text
	// The watch can show the pod as it was before the annotation was written. The next
	// attempt then finds nothing to write.
	if !right && (a.seen || i >= 0) {
		notify.Wake(a.lost)
	}
	a.seen = right
}

var errNotOwnPod = errors.New("it is not this agent's pod")

func (a *Announcer) writeAnnotation(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	name := fmt.Sprintf("%s/%s", a.o.Namespace, a.o.Pod)
	var pod corev1.Pod
	err := a.client.Get().Namespace(a.o.Namespace).Resource("pods").Name(a.o.Pod).Do(ctx).Into(&pod)
	switch {
	case err != nil:
		return fmt.Errorf("pod %s cannot be read: %s", name, manifest.OneLine(err))
	case pod.Spec.NodeName != a.o.Node:
		return fmt.Errorf("pod %s is on node %q and this agent on %q: %w; set POD_NAME from metadata.name and NODE_NAME from spec.nodeName", name, pod.Spec.NodeName, a.o.Node, errNotOwnPod)
	}
	a.mu.Lock()
	a.uid = pod.UID
	a.mu.Unlock()
	if pod.Annotations[PeerAnnotation] == a.o.Text || pod.DeletionTimestamp != nil {
		return nil
	}
	// Because of the UID the API server refuses the patch for a later pod of the name.
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": pod.UID, "annotations": map[string]string{PeerAnnotation: a.o.Text},
	}})
	if err != nil {
		return err
	}
	err = a.client.Patch(types.MergePatchType).Namespace(a.o.Namespace).Resource("pods").Name(a.o.Pod).Body(patch).Do(ctx).Error()
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("no right to write the annotation %s on pod %s: apply the Role fingerpost-peer of the manifests: %s", PeerAnnotation, name, manifest.OneLine(err))
	}
	if err != nil {
		return fmt.Errorf("annotation %s on pod %s: %s", PeerAnnotation, name, manifest.OneLine(err))
	}
	return nil
}
