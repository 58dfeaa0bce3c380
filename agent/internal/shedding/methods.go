package shedding

import (
	"math"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/fading"
)

// A pool remembers about methodSamples successful calls for each of at most maxMethods methods.
const maxMethods, methodSamples = 64, 1000

// method describes the latency of a method's successful calls outside of overloads.
type method struct {
	log, squares fading.Mean
	longest      float64 // in seconds; it fades with every call
}

type methods map[string]*method

func (ms *methods) get(name string) *method {
	m := (*ms)[name]
	if m == nil {
		if *ms == nil || len(*ms) == maxMethods {
			*ms = methods{}
		}
		m = &method{}
		(*ms)[strings.Clone(name)] = m
	}
	return m
}

func (m *method) add(c *Call, isOverloaded bool) {
	if m.longest *= 1 - 5*c.Samples()/methodSamples; !c.Succeeded || isOverloaded {
		return
	}
	log, factor := c.logLatency(), min(methodSamples/m.log.Weight, 1)
	m.log.Fade(factor)
	m.log.Add(log, c.Samples())
	m.squares.Fade(factor)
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
