package shedding

import (
	"math"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/balance/fading"
)

// A pool remembers about methodSamples successful calls for each of at most maxMethods methods.
const maxMethods, methodSamples = 64, 1000

// method describes the latency of a method's successful calls outside of overloads.
type method struct {
	log, squares fading.Mean
	longest      float64 // in seconds; it fades with every call
}

type methods map[string]*method

// of returns a call's method. A method is stored from its first success, if necessary in place of the least called one.
func (ms *methods) of(c *Call) *method {
	if m := (*ms)[c.Method]; m != nil {
		return m
	}
	m := &method{}
	switch {
	case !c.Succeeded:
		return m
	case *ms == nil:
		*ms = methods{}
	case len(*ms) == maxMethods:
		rarest, least := "", math.Inf(1)
		for name, other := range *ms {
			if other.fade(1 - 1.0/methodSamples); other.log.Weight < least {
				rarest, least = name, other.log.Weight
			}
		}
		delete(*ms, rarest)
	}
	(*ms)[strings.Clone(c.Method)] = m
	return m
}

func (m *method) fade(factor float64) {
	m.log.Fade(factor)
	m.squares.Fade(factor)
}

func (m *method) add(c *Call, isOverloaded bool) {
	if m.longest *= 1 - 5*c.Samples()/methodSamples; !c.Succeeded || isOverloaded {
		return
	}
	log := c.logLatency()
	m.fade(min(methodSamples/m.log.Weight, 1))
	m.log.Add(log, c.Samples())
	m.squares.Add(log*log, c.Samples())
	m.longest = max(m.longest, c.Total.Seconds())
}

// usual returns the usual latency in seconds, and a latency that some successful calls exceed. Both are 0 if unknown.
func (m *method) usual() (typical, high float64) {
	if m.log.Weight < pressureSamples {
		return 0, 0
	}
	mean := m.log.Or(0)
	sigma := math.Sqrt(max(m.squares.Or(0)-mean*mean, 0))
	return math.Exp(mean), max(math.Exp(mean), min(math.Exp(mean+2*sigma), 0.9*m.longest))
}
