package tlsstatus

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/mtls/plaintextports"
	"github.com/fingerpost/fingerpost/nodecache"
)

// settledAge is the age at which a pod no longer gets packets that were meant for the previous owner of its address.
const settledAge = time.Minute

// rejected returns the callers that strict mode keeps dropping. It does not wait for the API server.
func (s Sources) rejected() (callers []plaintextCaller) {
	s.dialers = map[publishedPort][]*nodecache.Pod{}
	for _, streak := range s.Drops.current() {
		var c plaintextCaller
		if r := s.Store.WithUID(streak.Pod.UID); r != nil && isRunning(r) {
			c = s.explainCaller(streak.PlaintextCaller, s.view(&r.Pod))
		} else if replaced, ok := s.explainForSuccessor(streak.PlaintextCaller); ok {
			c = replaced
		}
		if c.step.Cause == "" || c.isGone || !c.server.RefusesPlaintext(c.Port) {
			continue
		}
		isCertain := c.lacksTLS() && c.Last.Sub(c.Pod.Created) > settledAge
		if !isCertain && !streak.isPersistent() {
			continue
		}
		if c.from == nil && c.step.Action != mtls.OpenPort { // a deleted pod would not keep connecting
			c.step = s.addressStep(c.PlaintextCaller, c.server.Pod, true)
		}
		callers = append(callers, c)
	}
	return callers
}

// CountRejected returns the number of callers behind [Sources.Problems], for each pod and port.
func (s Sources) CountRejected() int { return len(s.rejected()) }

// Problems returns the problems of the callers that strict mode keeps dropping. The subjects of each problem share a
// namespace, and only its quote names another one.
func (s Sources) Problems() (problems []diagnosis.Problem) {
	callers := s.rejected()
	toOpen := map[nodecache.Workload][]uint16{}
	for _, c := range callers {
		if c.step.Action == mtls.OpenPort && !slices.Contains(toOpen[c.server.Workload], c.Port) {
			toOpen[c.server.Workload] = append(toOpen[c.server.Workload], c.Port)
		}
	}
	for _, c := range callers {
		if c.step.Action == mtls.OpenPort {
			plaintextports.Add(&c.step, toOpen[c.server.Workload]...)
		}
		problems = append(problems, c.problems()...)
	}
	return problems
}

// problems returns one problem for each namespace that is involved. The command is part of the remedy, because check
// prints no other command of an agent.
func (c *plaintextCaller) problems() []diagnosis.Problem {
	server := workloads.SubjectOf(c.server.Pod)
	dropper := "strict mode"
	if c.server.TLS == nodecache.TLSProtected {
		dropper = "an enforced AuthorizationPolicy"
	}
	raise := func(from string) diagnosis.Problem {
		return diagnosis.PlaintextRejected.Raise("%s drops connections from %s to port %d of %s: %s",
			dropper, from, c.Port, server.Workload, c.step.Cause).Advising(c.step.Advice())
	}
	if c.from == nil {
		subjects := []diagnosis.Subject{server}
		for _, pod := range c.dialers {
			if pod.Namespace == server.Namespace {
				subjects = append(subjects, workloads.SubjectOf(pod))
			}
		}
		return []diagnosis.Problem{raise(c.From.String()).Quoting(c.describeDialers()).For(subjects...)}
	}
	caller := workloads.SubjectOf(c.from)
	if caller.Namespace == server.Namespace {
		return []diagnosis.Problem{raise(caller.Workload).For(caller, server)}
	}

	const dropsOwn = "another namespace's strict mode drops its connections to port %d"
	serverName := "the server is " + server.Namespace + "/" + server.Workload
	ofServer := raise("another namespace").Quoting("the caller is " + caller.Namespace + "/" + caller.Workload).For(server)
	if c.step.Namespace == server.Namespace {
		ofCaller := diagnosis.PlaintextRejected.Raise(dropsOwn, c.Port).Quoting(serverName + ", and " + c.step.Cause)
		return []diagnosis.Problem{ofCaller.For(caller), ofServer}
	}
	ofCaller := diagnosis.PlaintextRejected.Raise(dropsOwn+": %s", c.Port, c.step.Cause).Quoting(serverName)
	open := openPortStep(c.server.Pod, c.Port, "", "enable mTLS for the caller")
	return []diagnosis.Problem{ofCaller.Advising(c.step.Advice()).For(caller), ofServer.Advising(open.Advice())}
}
