// Package checkpoint saves the agent's state so that the node's next agent starts warm: discovery results, workload
// dependencies, and the source's pods.
package checkpoint

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// podInterval is the minimum time between saves of pods. Pods change constantly, and the next agent catches up
	// through its watch.
	podInterval = 30 * time.Second
	// Each podsPerInterval bytes of pods add another interval, up to maxPodInterval.
	podsPerInterval, maxPodInterval = 512 << 10, 5 * time.Minute

	// Other changes are batched for changeDelay. The time between saves is at least minInterval, and at least
	// durationFactor times the duration of the last save.
	changeDelay    = 500 * time.Millisecond
	minInterval    = 2 * time.Second
	durationFactor = 20

	// retryInterval is the time before a failed save is retried.
	retryInterval = time.Minute

	// podTimeout limits the wait for a consistent snapshot of the pods. stopTimeout replaces it during shutdown.
	podTimeout  = 5 * time.Second
	stopTimeout = 500 * time.Millisecond
)

// resumableSource is a source whose pods can be saved.
type resumableSource interface {
	Resume(nodecache.SavedPods) bool
	Checkpoint(context.Context) (nodecache.SavedPods, error)
	Version() uint64
}

// Checkpoint is the saved state of a node. Restore and then Run own all fields.
type Checkpoint struct {
	file         *nodecache.Checkpoint // nil if disabled
	directory    *nodecache.Directory
	source       resumableSource // nil if the source's pods cannot be saved
	dependencies *learn.Dependencies
	health       *health.Registry
	log          *slog.Logger
	saves        *prometheus.CounterVec
	lastSave     prometheus.Gauge

	saved        versions // as of the last save
	savedAt      time.Time
	savedPodsAt  time.Time
	saveDuration time.Duration
	podBytes     int // in the last save of pods
	failing      bool
}

// versions holds a change counter for each kind of saved data.
type versions struct{ infos, collects, dependencies, pods uint64 }

// Restored is the saved state that [Restore] does not pass to the directory or the source.
type Restored struct {
	Collects     []nodecache.SavedCollects
	Dependencies *learn.Dependencies
	Pods         bool // the source resumed from saved pods
}

// Restore loads the checkpoint in dir into the directory and the source. If dir is empty, nothing is restored or saved.
func Restore(dir string, d *nodecache.Directory, source kube.Source, states *health.Registry, log *slog.Logger, metrics prometheus.Registerer) (*Checkpoint, Restored) {
	c := &Checkpoint{directory: d, health: states, log: log}
	if dir == "" {
		states.Set(health.Checkpoint, health.Off(health.Disabled, "--state-dir is not set"))
		return c, Restored{Dependencies: learn.New(nil, time.Now())}
	}
	c.saves = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_checkpoint_saves_total", Help: "Number of checkpoint writes, by result: ok or failed.",
	}, []string{"result"})
	c.lastSave = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "fingerpost_checkpoint_last_save_timestamp_seconds", Help: "Unix time of the last checkpoint write; 0 before the first.",
	})
	for _, result := range []string{"ok", "failed"} {
		c.saves.WithLabelValues(result)
	}
	metrics.MustRegister(c.saves, c.lastSave)
	c.file = &nodecache.Checkpoint{Dir: dir, Log: log}
	saved, err := c.file.Load()
	if err == nil {
		err = c.file.Prepare()
	}
	c.setState(err)
	c.dependencies = learn.New(saved.Learned, time.Now())
	if n := d.Restore(saved.Infos, time.Now()); n > 0 {
		log.Info("restored from the checkpoint", "owners", n)
	}
	r := Restored{Collects: saved.Past, Dependencies: c.dependencies}
	if s, ok := source.(resumableSource); ok {
		c.source, r.Pods = s, s.Resume(saved.Pods)
	}
	return c, r
}

// setState sets the component's state, and logs when saving starts to fail or recovers.
func (c *Checkpoint) setState(err error) {
	if err != nil {
		c.health.Set(health.Checkpoint, health.Failed(err))
		if !c.failing {
			c.log.Warn("failed to save checkpoint; the next agent may start without it", "directory", c.file.Dir, "error", err)
		}
	} else {
		c.health.Set(health.Checkpoint, health.OK)
		if c.failing {
			c.log.Info("checkpoint saving recovered", "directory", c.file.Dir)
		}
	}
	c.failing = err != nil
}

// Run saves changes until ctx is canceled, and then saves once more. Before the last save it calls learnDependencies,
// which records the clusters that connected clients use.
func (c *Checkpoint) Run(ctx context.Context, collector *collect.Collector, learnDependencies func(time.Time)) {
	if c.file == nil {
		return
	}
	sub := c.directory.Subscribe()
	defer sub.Close()
	next := time.Now().Add(podInterval)
	timer := time.NewTimer(podInterval)
	defer timer.Stop()
	for {
		select {
		case <-sub.Changed():
			sub.Poll() // the version counters show what changed
			if c.failing || c.directory.InfoChanges() == c.saved.infos && collector.PastChanges() == c.saved.collects {
				continue
			}
			now := time.Now()
			due := now.Add(changeDelay)
			if earliest := c.savedAt.Add(max(minInterval, durationFactor*c.saveDuration)); due.Before(earliest) {
				due = earliest
			}
			if due.Before(next) {
				next = due
				timer.Reset(due.Sub(now))
			}
		case <-timer.C:
			c.save(ctx, podTimeout, time.Now().Add(-min(podInterval*time.Duration(1+c.podBytes/podsPerInterval), maxPodInterval)), collector)
			wait := podInterval
			if c.failing {
				wait = retryInterval
			}
			next = time.Now().Add(wait)
			timer.Reset(wait)
		case <-ctx.Done():
			learnDependencies(time.Now())
			c.save(context.WithoutCancel(ctx), stopTimeout, time.Now(), collector)
			return
		}
	}
}

// save writes the checkpoint if anything has changed. It includes pods only if they were last saved before podsBefore.
func (c *Checkpoint) save(ctx context.Context, podTimeout time.Duration, podsBefore time.Time, collector *collect.Collector) {
	begun := time.Now()
	now := versions{c.directory.InfoChanges(), collector.PastChanges(), c.dependencies.Changes(), c.saved.pods}
	var pods nodecache.SavedPods
	if c.source != nil && c.source.Version() != c.saved.pods && !c.savedPodsAt.After(podsBefore) {
		ctx, cancel := context.WithTimeout(ctx, podTimeout)
		defer cancel()
		var err error
		if pods, err = c.source.Checkpoint(ctx); err != nil {
			pods = nodecache.SavedPods{} // keep the pods already in the file
			c.log.Debug("skipped saving pods", "error", err)
		}
	}
	if now == c.saved && pods.Line == "" && !c.failing {
		return
	}
	err := c.file.Save(nodecache.Saved{Infos: c.directory.Snapshot(), Past: collector.Past(), Learned: c.dependencies.Saved(), Pods: pods})
	c.setState(err)
	c.savedAt = time.Now()
	c.saveDuration = c.savedAt.Sub(begun)
	if err != nil {
		c.saves.WithLabelValues("failed").Inc()
		return
	}
	if pods.Line != "" {
		now.pods, c.savedPodsAt, c.podBytes = pods.Version, c.savedAt, len(pods.Data)
	}
	c.saved = now
	c.saves.WithLabelValues("ok").Inc()
	c.lastSave.Set(float64(c.savedAt.Unix()))
	c.log.Debug("checkpoint saved", "took", fmt.Sprint(c.saveDuration.Round(time.Millisecond)), "pods", pods.Line != "")
}
