package publish

import (
	"maps"
	"time"
)

// loadPacer implements [resources.Options.PaceLoad]. After a rebuild, a namespace pauses for as long as that took. The
// first calls of the pause share the next rebuild, and other namespaces get the compiler for at least half of the time.
// One call after another never notices, because its sidecar needs longer to read a table.
//
// The compiler's lock guards it.
type loadPacer struct {
	// resume is called from a timer when a pause ends that has postponed a rebuild.
	resume func()
	pauses map[string]*loadPause // by namespace
}

type loadPause struct {
	until    time.Time
	hasTimer bool
}

func (p *loadPacer) pace(namespace string, rebuild func()) {
	began := time.Now()
	maps.DeleteFunc(p.pauses, func(_ string, pause *loadPause) bool { return !pause.until.After(began) })
	if pause := p.pauses[namespace]; pause != nil {
		if !pause.hasTimer {
			pause.hasTimer = true
			time.AfterFunc(pause.until.Sub(began), p.resume)
		}
		return
	}
	rebuild()
	p.pauses[namespace] = &loadPause{until: time.Now().Add(time.Since(began))}
}
