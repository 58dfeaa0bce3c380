//go:build integration

package endings_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

type ending string

const (
	finishes        ending = "finish"
	fails           ending = "error status"
	stopsGracefully ending = "graceful stop"
	reachesAge      ending = "connection age"
	stopsAbruptly   ending = "forced stop"
	isKilled        ending = "kill"
	losesSidecar    ending = "kill of the sidecar" // the control's server is killed, or resets its connection
	resets          ending = "reset"
	expires         ending = "deadline"
	isCanceled      ending = "cancellation"
	halfCloses      ending = "half-close"
)

// serverAction returns the THEN of a [peer]'s plan.
func (e ending) serverAction() string {
	switch e {
	case finishes, stopsGracefully, reachesAge:
		return "finish"
	case fails:
		return "fail"
	case resets:
		return "reset"
	}
	return "hold"
}

// A call is a history of one gRPC call. The numbers of messages make it unary or one of the kinds of stream.
type call struct {
	Path           path
	Client, Server library
	Ending         ending
	Requests       int
	Responses      int
	Size           int
	HalfCloses     bool // the client, after its requests
	ServerReads    bool // all requests before it responds, after a pause
	ClientIsBehind bool // it reads nothing until the ending is over
}

func (c call) String() string {
	type fields call
	return fmt.Sprintf("%+v", fields(c))
}

func (c call) route() path { return c.Path }

func generateCall(r *rand.Rand) call {
	c := call{
		Path:           pick(r, plaintext, plaintext, encrypted, encrypted, grpcTunnel, fallback),
		Client:         pick(r, libraries...),
		Server:         pick(r, libraries...),
		Size:           pick(r, 1, 100, 10_000, 70_000, 700_000, 2_000_000),
		HalfCloses:     r.IntN(2) == 0,
		ClientIsBehind: r.IntN(3) > 0,
	}
	// The totals lie on both sides of each window and buffer.
	count := func() int { return min(max(pick(r, 1, 200_000, 900_000, 1_300_000, 6_000_000)/c.Size, 1), 2000) }
	c.Requests = pick(r, 1, 1, count())
	c.Responses = pick(r, 0, 1, count(), count(), count())
	c.ServerReads = c.HalfCloses && r.IntN(2) == 0

	endings := []ending{finishes, finishes, fails, stopsGracefully, stopsGracefully, reachesAge, isKilled, expires, isCanceled}
	if c.Server == grpcio {
		endings = append(endings, resets)
	} else {
		endings = append(endings, stopsAbruptly)
	}
	if c.Path.usesTLS() {
		endings = append(endings, losesSidecar)
	}
	c.Ending = pick(r, endings...)
	return c
}

// A result is what a client saw.
type result struct {
	Code      codes.Code
	Responses int
}

// A side is the control, or the call through the sidecars.
type side struct {
	client *peer
	target string
	id     string
}

var lastID int

func (s *side) start(deadline time.Duration, c call) {
	lastID++
	s.id = strconv.Itoa(lastID)
	awaited := -1
	if c.ServerReads {
		awaited = c.Requests
	}
	s.client.send(s.id, "call", s.target, deadline.Milliseconds(), c.Requests, c.HalfCloses,
		c.Responses, c.Size, awaited, c.Ending.serverAction())
	if !c.ClientIsBehind {
		s.client.send(s.id, "read")
	}
}

func (s *side) result() (r result, err error) {
	line, err := s.client.await(s.id, "end")
	if err == nil {
		_, err = fmt.Sscan(line, &r.Code, &r.Responses)
	}
	return r, err
}

// warmUp waits until the side reaches a new server.
func (s *side) warmUp(t *testing.T) {
	rig.Eventually(t, testbed.Timeout, func() error {
		s.start(5*time.Second, call{Ending: finishes, Requests: 1, Responses: 1, Size: 1, HalfCloses: true})
		r, err := s.result()
		if err == nil && r.Code != codes.OK {
			err = fmt.Errorf("a call to %s ended with %v", s.target, r.Code)
		}
		return err
	})
}

const (
	// settleTime lets data fill all buffers, and an ending reach the caller's sidecar.
	settleTime    = 300 * time.Millisecond
	connectionAge = time.Second // grpc-java's minimum
	callDeadline  = 1500 * time.Millisecond
)

// run makes the call directly and through the sidecars, at the same time and to the same server.
func (c call) run(t *testing.T, w *world) (control, proxied result, err error) {
	pods := w.pair(c.Path)
	age, deadline := time.Duration(0), time.Minute
	if c.Ending == reachesAge {
		age = connectionAge
	}
	if c.Ending == expires {
		deadline = callDeadline
	}
	server := w.startPeer(t, c.Server, pods.server, "server", strconv.Itoa(grpcPort), fmt.Sprint(age.Milliseconds()))
	defer server.kill()
	sides := []*side{
		{client: w.client(c.Client, pods.server), target: controlAddress(c.Path)},
		{client: w.client(c.Client, pods.caller), target: w.address(c.Path)},
	}
	if _, err := server.await("server", "ready"); err != nil {
		t.Fatal(err)
	}
	for _, s := range sides {
		s.warmUp(t)
	}

	for _, s := range sides {
		s.start(deadline, c)
	}
	for _, s := range sides {
		if err := c.awaitProgress(server, s); err != nil {
			return control, proxied, err
		}
	}
	time.Sleep(settleTime)
	if err := c.end(server, pods, sides); err != nil {
		return control, proxied, err
	}
	if c.ClientIsBehind {
		if c.Server == grpcGo && (c.Ending == stopsGracefully || c.Ending == reachesAge) {
			time.Sleep(time.Second) // it lingers before it closes a connection
		}
		time.Sleep(settleTime)
		for _, s := range sides {
			s.client.send(s.id, "read")
		}
	}
	control, controlErr := sides[0].result()
	proxied, proxiedErr := sides[1].result()
	return control, proxied, errors.Join(controlErr, proxiedErr)
}

// isCaughtUp reports whether the client has all responses before the ending.
func (c call) isCaughtUp() bool {
	return !c.ClientIsBehind && c.Ending.serverAction() == "hold" && c.Ending != expires
}

func (c call) awaitProgress(server *peer, s *side) error {
	_, err := server.await(s.id, "started")
	if err == nil && c.isCaughtUp() && c.Responses > 0 {
		_, err = s.client.await(s.id, "all")
	}
	return err
}

func (c call) end(server *peer, pods *pair, sides []*side) error {
	switch c.Ending {
	case stopsGracefully:
		server.send("stop")
	case reachesAge:
		time.Sleep(connectionAge)
	case stopsAbruptly:
		server.send("abort")
	case losesSidecar:
		killSidecar(pods.server)
		server.kill()
	case isKilled:
		server.kill()
	case expires:
		time.Sleep(callDeadline - settleTime)
	case isCanceled:
		for _, s := range sides {
			s.client.send(s.id, "cancel")
			if _, err := server.await(s.id, "canceled"); err != nil {
				return err
			}
		}
	}
	return nil
}

// agrees reports whether the proxied result is one that the control allows. If a call is cut while responses are in
// flight, their number depends on the buffers on the way, so they only have to be right.
func (c call) agrees(control, proxied result) bool {
	if c.Ending.serverAction() == "finish" && proxied == (result{codes.OK, c.Responses}) {
		return true // even if the control is cut, as a grpc-js client can be by its server's close
	}
	isComplete := c.Ending.serverAction() == "finish" || c.Ending == fails || c.isCaughtUp()
	if isComplete && control.Responses == c.Responses {
		return proxied == control
	}
	return proxied.Code == control.Code && proxied.Responses >= 0
}

func (c call) play(t *testing.T, w *world) error {
	control, proxied, err := c.run(t, w)
	if err != nil || c.agrees(control, proxied) || c.isExcused(proxied) {
		return err
	}
	// A server's reset can race with the client's own timer, or with the server's close. The control then has more than one
	// result.
	isRace := c.Ending == expires || c.Ending == stopsAbruptly
	controls := []result{control}
	for isRace && len(controls) < 10 {
		if control, _, err = c.run(t, w); err != nil || c.agrees(control, proxied) {
			return err
		}
		controls = append(controls, control)
	}
	return fmt.Errorf("got %+v, but a direct connection gave %+v", proxied, slices.Compact(controls))
}
