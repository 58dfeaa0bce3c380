// Package checkpoint saves what the agent knows, so that the next agent of the node does not
// begin anew: what owners serve, what workloads call, and the pods of the source.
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
	// podInterval is how often pods are saved at most. They change all the time, and the
	// watch tells the next agent what has changed since.
	podInterval = 30 * time.Second

	// Changes of what is known gather for changeDelay. Between two saves are at least
	// minInterval, and durationFactor times what the last one took.
	changeDelay    = 500 * time.Millisecond
	minInterval    = 2 * time.Second
	durationFactor = 20

	// retryInterval is the time between saves that fail.
	retryInterval = time.Minute

	// podTimeout bounds the wait for a state of the pods that can be saved, stopTimeout
	// the same wait when the agent stops.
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
	file         *nodecache.Checkpoint // nil: off
	directory    *nodecache.Directory
	source       resumableSource // nil: its pods cannot be saved
	dependencies *learn.Dependencies
	health       *health.Registry
	log          *slog.Logger
	saves        *prometheus.CounterVec
	lastSave     prometheus.Gauge

	saved        versions // what the last save had
	savedAt      time.Time
	savedPodsAt  time.Time
	saveDuration time.Duration
	failing      bool
}

// versions count changes of all that is saved.
type versions struct{ infos, collects, dependencies, pods uint64 }

// Restored is what an earlier agent knew, besides what the directory and the source got.
type Restored struct {
	Collects     []nodecache.SavedCollects
	Dependencies *learn.Dependencies
	Pods         bool // the source has them
}

// Restore gives the directory and the source what an earlier agent saved in dir. With an
// empty dir nothing is restored or saved.
func Restore(dir string, d *nodecache.Directory, source kube.Source, states *health.Registry, log *slog.Logger, metrics prometheus.Registerer) (*Checkpoint, Restored) {
	c := &Checkpoint{directory: d, health: states, log: log}
	if dir == "" {
		states.Set(health.Checkpoint, health.Off(health.Disabled, "no --state-dir"))
		return c, Restored{Dependencies: learn.New(nil, time.Now())}
	}
	c.saves = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_checkpoint_saves_total", Help: "Writes of the checkpoint, by result: ok or failed.",
	}, []string{"result"})
	c.lastSave = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "fingerpost_checkpoint_last_save_timestamp_seconds", Help: "When the checkpoint was last written; 0 before the first time.",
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

// setState sets the state of the part, and logs when saving begins to fail or to work again.
func (c *Checkpoint) setState(err error) {
	if err != nil {
		c.health.Set(health.Checkpoint, health.Failed(err))
		if !c.failing {
			c.log.Warn("the checkpoint cannot be kept; the next agent begins anew", "directory", c.file.Dir, "error", err)
		}
	} else {
		c.health.Set(health.Checkpoint, health.OK)
		if c.failing {
			c.log.Info("the checkpoint is kept again", "directory", c.file.Dir)
		}
	}
	c.failing = err != nil
}

// Run saves what changes until ctx ends, and then once more. Before the last save it calls
// learnDependencies, which records what the connected clients use.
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
			sub.Poll() // the counters in versions tell what has changed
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
			c.save(ctx, podTimeout, time.Now().Add(-podInterval), collector)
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

// save writes what has changed since the last save, if anything has. It saves pods again
// if they were saved before podsBefore.
func (c *Checkpoint) save(ctx context.Context, podTimeout time.Duration, podsBefore time.Time, collector *collect.Collector) {
	begun := time.Now()
	now := versions{c.directory.InfoChanges(), collector.PastChanges(), c.dependencies.Changes(), c.saved.pods}
	var pods nodecache.SavedPods
	if c.source != nil && c.source.Version() != c.saved.pods && !c.savedPodsAt.After(podsBefore) {
		ctx, cancel := context.WithTimeout(ctx, podTimeout)
		defer cancel()
		var err error
		if pods, err = c.source.Checkpoint(ctx); err != nil {
			pods = nodecache.SavedPods{} // those in the file stay
			c.log.Debug("pods are not saved", "error", err)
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
		now.pods, c.savedPodsAt = pods.Version, c.savedAt
	}
	c.saved = now
	c.saves.WithLabelValues("ok").Inc()
	c.lastSave.Set(float64(c.savedAt.Unix()))
	c.log.Debug("checkpoint saved", "took", fmt.Sprint(c.saveDuration.Round(time.Millisecond)), "pods", pods.Line != "")
}
