package collect

import (
	"errors"
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// minSilences is how many consecutive silent connections a failure reports. A server that has just started often misses
// the first deadline.
const minSilences = 2

// recordSilence updates a port's count of consecutive connections that were accepted but received no response. err is
// the result of a query whose connection was accepted.
func (c *Collector) recordSilence(p ownerPort, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f, ok := errors.AsType[*Failure](err); !ok || f.Class != Silent {
		delete(c.silences[p.owner], p.port)
		return
	}
	if c.silences[p.owner] == nil {
		c.silences[p.owner] = map[uint16]int{}
	}
	c.silences[p.owner][p.port]++
	c.pastChanges.Add(1)
}

// silentPorts returns the owner's ports that were silent on at least their last n connections, sorted.
func (c *Collector) silentPorts(key nodecache.OwnerKey, n int) (ports []uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for port, count := range c.silences[key] {
		if count >= n {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return ports
}
