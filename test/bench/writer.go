package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

// change is a pod's transition to Ready or NotReady. All times come from [now].
type change struct {
	pod     int
	ready   bool
	due     int64 // when the change was scheduled
	acked   int64 // when the API server had acknowledged the change
	watched int64 // when the writer's watch saw the change; 0 if it has not yet
}

// writer changes pods through the API server. It also watches them, so that a benchmark can separate the API server's
// latency from the agent's.
type writer struct {
	cluster *testCluster
	client  *kubernetes.Clientset
	order   []int // of services; each service gets a change before any gets another one
	next    int

	cancel context.CancelFunc
	ended  chan error // of the watch

	// mu protects the events that were not decoded yet.
	mu     sync.Mutex
	events []watchEvent
}

// watchEvent is a raw watch event. It is decoded after the measurement to save CPU time.
type watchEvent struct {
	at    int64
	frame []byte
}

// newWriter returns a writer that begins with pod number place of each service. Two writers of one
// cluster need different places: a pod that is NotReady already would not change.
func (c *testCluster) newWriter(ctx context.Context, place int) (*writer, error) {
	client, err := newProtobufClient(c.api.Kubeconfig)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	w := &writer{
		cluster: c, client: client, order: rand.New(rand.NewPCG(1, 2)).Perm(c.services),
		next:   2 * place * c.services,
		cancel: cancel, ended: make(chan error, 1),
	}
	listed := make(chan struct{})
	go func() {
		defer close(w.ended)
		w.ended <- watchPods(ctx, c.api.Config, w.recordEvents(listed))
	}()
	select {
	case <-listed:
		return w, nil
	case err := <-w.ended:
		cancel()
		return nil, err
	}
}

func (w *writer) stop() {
	w.cancel()
	for range w.ended { // the error is the context's cancellation
	}
}

// recordEvents returns a function for [watchPods]. It closes listed after the list, and records the
// events after the list.
func (w *writer) recordEvents(listed chan<- struct{}) func([]byte) error {
	synced := false
	return func(frame []byte) error {
		at := now()
		switch bookmark := bytes.HasPrefix(frame, bookmarkPrefix); {
		case bookmark && !synced:
			close(listed)
			synced = true
		case !bookmark && synced:
			w.mu.Lock()
			defer w.mu.Unlock()
			w.events = append(w.events, watchEvent{at, slices.Clone(frame)})
		}
		return nil
	}
}

// nextChange returns the next change. Each pod of a service in turn becomes NotReady and then Ready again.
func (w *writer) nextChange() change {
	round := w.next / len(w.order)
	c := change{pod: w.order[w.next%len(w.order)]*w.cluster.each + round/2%w.cluster.each, ready: round%2 == 1}
	w.next++
	return c
}

// makeChanges makes n changes as a Poisson process: the moment of a change does not depend on how
// long others take. It returns when the API server has acknowledged all of them.
func (w *writer) makeChanges(ctx context.Context, n int, perSecond float64) ([]change, error) {
	changes := make([]change, n)
	failed := make(chan error, n)
	var running sync.WaitGroup
	due := now()
	for i := range changes {
		due += int64(rand.ExpFloat64() / perSecond * 1e9)
		c := &changes[i]
		*c = w.nextChange()
		c.due = due
		select {
		case <-time.After(time.Duration(due - now())):
		case <-ctx.Done():
		}
		running.Go(func() {
			if err := w.patch(ctx, c); err != nil {
				failed <- err
			}
		})
	}
	running.Wait()
	select {
	case err := <-failed:
		return nil, err
	default:
		return changes, nil
	}
}

func (w *writer) patch(ctx context.Context, c *change) error {
	status := corev1.ConditionFalse
	if c.ready {
		status = corev1.ConditionTrue
	}
	patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":"Ready","status":"%s"}]}}`, status)
	err := w.client.CoreV1().RESTClient().Patch(types.StrategicMergePatchType).Namespace(benchNamespace).Resource("pods").
		Name(podName(c.pod, w.cluster.each)).SubResource("status").Body(patch).Do(ctx).Error()
	c.acked = now()
	return err
}

// setWatched sets the field watched of each change that is the last one of its pod.
func (w *writer) setWatched(changes []change) error {
	select {
	case err := <-w.ended:
		return fmt.Errorf("the writer's watch has ended: %w", err)
	default:
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	type state struct {
		pod   string
		ready bool
	}
	seen := map[state]int64{}
	for _, e := range w.events {
		var event metav1.WatchEvent
		var object runtime.Unknown
		var pod corev1.Pod
		if err := event.Unmarshal(e.frame); err != nil {
			return err
		}
		raw, _ := bytes.CutPrefix(event.Object.Raw, []byte("k8s\x00"))
		if err := object.Unmarshal(raw); err != nil {
			return err
		}
		if err := pod.Unmarshal(object.Raw); err != nil {
			return err
		}
		seen[state{pod.Name, isReady(&pod)}] = e.at
	}
	w.events = nil
	for i := range changes {
		c := &changes[i]
		if at := seen[state{podName(c.pod, w.cluster.each), c.ready}]; at > c.due {
			c.watched = at
		}
	}
	return nil
}
