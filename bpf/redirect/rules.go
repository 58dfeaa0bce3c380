package redirect

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"

	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

const (
	detectedBit, detectedForSomeBit = 2, 4 // see detected.h
	detectsBit, fallsBackBit        = 1, 2 // see FALLS_BACK in redirect.c
)

// The bits of rule.routed; see headless.h.
const (
	routedBit = 1 << iota
	headlessBit
	knownGRPCBit
	hasRulesBit
)

// proxyAll is the rule of a destination that is only in the destinations map.
var proxyAll = redirection.Rule{Proxy: redirection.AllCallers}

// entries are a destination's entries in the eBPF maps. The destinations map lists those that speak HTTP, to which
// bpf/strict allows no direct connection.
type entries struct {
	listed bool             // in the destinations map
	rule   redirection.Rule // in the rules map, unless it is zero
}

func entriesOf(rule redirection.Rule) entries {
	if rule == proxyAll {
		return entries{listed: true}
	}
	return entries{listed: rule.IsHTTP(), rule: rule}
}

// PutRule changes a destination's entries. The rule overrides the listing, so it is written first and deleted last.
func (m numberMaps) PutRule(to netip.AddrPort, number uint32, rule redirection.Rule) error {
	key, rules, destinations := destinationOf(to), m.r.maps[redirectMapRules], m.r.maps[redirectMapDestinations]
	want := entriesOf(rule)
	hasRule := want.rule != redirection.Rule{}
	if hasRule {
		if err := rules.Put(key, encodeRule(number, want.rule)); err != nil {
			return err
		}
	}
	var err error
	if want.listed {
		err = destinations.Put(key, network32(number))
	} else {
		err = deleteKey(destinations, key)
	}
	if err != nil || hasRule {
		return err
	}
	return deleteKey(rules, key)
}

// effectiveRule returns the rule that the programs apply.
func (e entries) effectiveRule() redirection.Rule {
	if e.listed && e.rule == (redirection.Rule{}) {
		return proxyAll
	}
	return e.rule
}

// readRules adds the rules in the maps to the stored numbers.
func readRules(maps map[string]*ebpf.Map, stored map[netip.AddrPort]numbering.Entry) error {
	found := map[netip.AddrPort]entries{}
	readListed := func(address uint32, e *entries) uint32 {
		e.listed = true
		return address
	}
	readRule := func(rule redirectRule, e *entries) uint32 {
		e.rule = rule.decode()
		return rule.Address
	}
	err := errors.Join(
		readEntries(maps[redirectMapDestinations], stored, found, readListed),
		readEntries(maps[redirectMapRules], stored, found, readRule),
	)
	for to, has := range found {
		e := stored[to]
		e.Rule = has.effectiveRule()
		e.IsStale = entriesOf(e.Rule) != has
		stored[to] = e
	}
	return err
}

func encodeRule(address uint32, rule redirection.Rule) redirectRule {
	return redirectRule{
		Address:        network32(address),
		Tunnel:         uint32(rule.Tunnel),
		Proxy:          uint32(rule.Proxy),
		Refuse:         uint32(rule.Refuse),
		NeedsDetection: flag(rule.NeedsDetection) | flag(rule.Detected)*detectedBit | flag(rule.DetectedForSome)*detectedForSomeBit,
		Routed: flag(rule.Routed)*routedBit | flag(rule.Headless)*headlessBit | flag(rule.KnownGRPC)*knownGRPCBit |
			flag(rule.HasRules)*hasRulesBit,
	}
}

func (r redirectRule) decode() redirection.Rule {
	return redirection.Rule{
		Tunnel:          redirection.Callers(r.Tunnel),
		Proxy:           redirection.Callers(r.Proxy),
		Refuse:          redirection.Callers(r.Refuse),
		NeedsDetection:  r.NeedsDetection&^(detectedBit|detectedForSomeBit) != 0,
		DetectedForSome: r.NeedsDetection&detectedForSomeBit != 0,
		Detected:        r.NeedsDetection&detectedBit != 0,
		Routed:          r.Routed&routedBit != 0,
		KnownGRPC:       r.Routed&knownGRPCBit != 0,
		Headless:        r.Routed&headlessBit != 0,
		HasRules:        r.Routed&hasRulesBit != 0,
	}
}

func flag(b bool) uint32 {
	if b {
		return 1
	}
	return 0
}

// readEntries loads a map of destinations, and deletes the entries whose number is not in use. read
// returns a value's loopback address, and adds the value to the destination's entries.
func readEntries[V any](
	m *ebpf.Map, stored map[netip.AddrPort]numbering.Entry, found map[netip.AddrPort]entries,
	read func(V, *entries) (address uint32),
) error {
	var key redirectDestination
	var value V
	var wrong []redirectDestination
	it := m.Iterate()
	for it.Next(&key, &value) {
		to := key.addrPort()
		known, ok := stored[to]
		has := found[to]
		if address := read(value, &has); !ok || known.Number != network32(address) || known.Retired != 0 {
			wrong = append(wrong, key)
			continue
		}
		found[to] = has
	}
	if err := it.Err(); err != nil {
		return err
	}
	for _, key := range wrong {
		if err := deleteKey(m, key); err != nil {
			return err
		}
	}
	return nil
}

// SetSidecar records what the sidecar in a network namespace supports, and the addresses of its pod.
func (r *Redirector) SetSidecar(cookie uint64, s redirection.Sidecar) error {
	features := redirectSidecar{
		Detects:     detectsBit | flag(s.FallsBack)*fallsBackBit,
		Tunnels:     flag(s.Tunnels),
		Uncertified: flag(s.Uncertified),
	}
	if err := r.maps[redirectMapSidecars].Put(cookie, features); err != nil {
		return fmt.Errorf("failed to record the features of a sidecar: %w", err)
	}
	own := podAddresses{s.PodAddrs[0].As16(), s.PodAddrs[1].As16()}
	if err := r.maps[redirectMapOwnAddresses].Put(cookie, own); err != nil {
		return fmt.Errorf("failed to record the addresses of a pod: %w", err)
	}
	return nil
}

// podAddresses is struct pod_addresses in redirect.c.
type podAddresses [2][16]byte

// lookUp returns a map's entry, or the zero value if it has none.
func lookUp[V any](m *ebpf.Map, key any) (value V) {
	_ = m.Lookup(key, &value)
	return value
}

// Rule returns the rule of a destination, which is zero if it has none.
func (r *Redirector) Rule(to netip.AddrPort) redirection.Rule { return r.numbers.Rule(to) }

// Path returns the way that a new connection from a redirected network namespace takes, if its sidecar is listening.
func (r *Redirector) Path(cookie uint64, to netip.AddrPort) redirection.Path {
	rule := r.numbers.Rule(to)
	if own := lookUp[podAddresses](r.maps[redirectMapOwnAddresses], cookie); slices.Contains(own[:], to.Addr().As16()) {
		return redirection.Direct
	}
	if rule.DetectedForSome && r.isDetected(cookie, to) {
		rule.Detected = true
	}
	if rule.Headless && !rule.HasRules && r.hasFailed(cookie, to) {
		rule.Headless = false
	}
	s := lookUp[redirectSidecar](r.maps[redirectMapSidecars], cookie)
	caller := redirection.CapableCallers
	var tls redirectTlsPod
	switch err := r.maps[redirectMapTlsPods].Lookup(cookie, &tls); {
	case err != nil:
		caller = redirection.AllCallers
	case tls.Strict != 0:
		caller = redirection.StrictCallers
	case s.Uncertified != 0:
		caller = redirection.TLSCallers
	}
	return rule.Path(caller, redirection.Sidecar{
		Tunnels:   s.Tunnels != 0,
		FallsBack: s.Detects&fallsBackBit != 0,
	})
}
