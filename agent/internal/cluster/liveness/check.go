package liveness

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

const (
	// kubeletPort is the kubelet's port on every node.
	kubeletPort = 10250
	// kubeletDelay is how long a check waits for the agent before also probing the kubelet.
	kubeletDelay = CheckTimeout / 3
	// lateLimit is how far a check may overrun CheckTimeout. A longer overrun means that this process was stalled.
	lateLimit = 50 * time.Millisecond
)

// answer is the outcome of a probe connection.
type answer int

const (
	noAnswer    answer = iota // no response
	accepted                  // the kernel accepted the connection, but no process responded
	answered                  // received a byte, a close or a refusal
	notPossible               // a local error prevented the connection
)

// checkResult is the result of probing a node.
type checkResult struct {
	node string
	// answers is set if the host responded. If neither answers nor uncertain is set, the node is silent.
	answers, uncertain bool
	agentAnswers       bool // the agent itself responded
}

// checkNode probes a node's agent and, shortly after, its kubelet. The host counts as alive if it refuses the
// connection or if any process responds to a TLS ClientHello. A host whose processes are all frozen accepts connections
// but never responds.
func checkNode(ctx context.Context, node string, agent, kubelet netip.AddrPort) (r checkResult) {
	for range 3 {
		begun := time.Now()
		r = tryNode(ctx, agent, kubelet)
		r.node = node
		if r.answers || time.Since(begun) < CheckTimeout+lateLimit {
			return r
		}
		// This process was stalled and may have missed the response.
	}
	return checkResult{node: node, uncertain: true}
}

func tryNode(ctx context.Context, agent, kubelet netip.AddrPort) checkResult {
	type result struct {
		answer
		ofAgent bool
	}
	results := make(chan result, 2)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(ctx, CheckTimeout)
	defer cancel()
	running.Go(func() { results <- result{connect(ctx, agent), true} })
	delay := time.NewTimer(kubeletDelay)
	defer delay.Stop()
	found := map[bool]answer{}
	for len(found) < 2 {
		select {
		case <-delay.C:
			running.Go(func() { results <- result{connect(ctx, kubelet), false} })
		case r := <-results:
			if r.answer == answered {
				return checkResult{answers: true, agentAnswers: r.ofAgent}
			}
			found[r.ofAgent] = r.answer
		}
	}
	ofAgent, ofKubelet := found[true], found[false]
	// A firewall may hide the kubelet. A hung agent is then indistinguishable from a frozen host.
	isHidden := ofAgent == accepted && ofKubelet == noAnswer
	return checkResult{uncertain: isHidden || ofAgent == notPossible || ofKubelet == notPossible}
}

// connect dials an address, sends a TLS ClientHello, and waits for a response until ctx is done.
func connect(ctx context.Context, address netip.AddrPort) answer {
	c, err := (&net.Dialer{KeepAlive: -1}).DialContext(ctx, "tcp", address.String())
	switch {
	case err == nil:
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET):
		return answered
	case ctx.Err() != nil, errors.Is(err, syscall.EHOSTUNREACH), isTimeout(err):
		return noAnswer
	default:
		return notPossible
	}
	defer c.Close()
	first := &firstByteConn{Conn: c}
	// The handshake always fails, since only the first byte is read.
	err = tls.Client(first, &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}}).HandshakeContext(ctx)
	if first.answered || ctx.Err() == nil && !isTimeout(err) {
		return answered // with a byte, or by closing the connection
	}
	return accepted
}

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

// errAnswered aborts a handshake after the first byte.
var errAnswered = errors.New("server responded")

// firstByteConn reads one byte.
type firstByteConn struct {
	net.Conn
	answered bool
}

func (c *firstByteConn) Read([]byte) (int, error) {
	n, err := c.Conn.Read(make([]byte, 1))
	if n > 0 {
		c.answered, err = true, errAnswered
	}
	return 0, err
}
