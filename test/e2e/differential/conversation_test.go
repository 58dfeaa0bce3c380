//go:build integration

package differential_test

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// ending is how a party ends its side of a conversation. One party of each conversation follows.
type ending string

const (
	closes     ending = "closes"      // once it has sent and received everything
	halfCloses ending = "half-closes" // once it has sent everything
	follows    ending = "follows"     // it closes after the other party's EOF
)

// conversation describes what both ends of a TCP connection do.
type conversation struct {
	Seed           uint64
	Client, Server party
}

// party is one end of a conversation. It sends and receives concurrently.
type party struct {
	Opens  bool // otherwise it sends nothing before it has received a byte
	Size   int
	Tail   int // sent after the other party's half-close
	Ending ending
	// A slow party pauses about ten times, for this long.
	ReadPause, WritePause time.Duration
}

// conversationShapes is the number of consecutive seeds that combine each opener with each ending.
const conversationShapes = 8

func generateConversation(seed uint64) conversation {
	r, c := rand.New(rand.NewPCG(seed, 3)), conversation{Seed: seed}
	size := func() int { return pick(r, 0, 0, 1, 100, 16_384, 70_000, 1_200_000, 9_000_000) }
	pause := func() time.Duration { return pick(r, 0, 0, time.Millisecond, 20*time.Millisecond) }
	parties := []*party{&c.Client, &c.Server}
	for _, p := range parties {
		*p = party{Size: size(), Ending: follows, ReadPause: pause(), WritePause: pause()}
	}
	opener, first, second := parties[seed%2], parties[seed/2%2], parties[1-seed/2%2]
	opener.Opens, opener.Size = true, max(1, opener.Size)
	if first.Ending = closes; seed/4%2 == 1 {
		first.Ending, second.Tail = halfCloses, max(1, size())
	}
	return c
}

// content returns all that the party sends. It looks neither like HTTP nor like TLS.
func (p party) content() io.Reader {
	var seed [32]byte
	copy(seed[:], fmt.Sprint(p))
	return io.LimitReader(io.MultiReader(strings.NewReader(tcpPreface), rand.NewChaCha8(seed)), int64(p.Size+p.Tail))
}

// summarize reads r to its end, and describes what it had.
func summarize(r io.Reader) (string, error) {
	sum := crc32.NewIEEE()
	n, err := io.Copy(sum, r)
	return fmt.Sprintf("%d bytes with checksum %08x", n, sum.Sum32()), err
}

// play plays the party's side, closes conn, and returns an error unless exactly the other party's content arrived.
func (p party) play(conn *net.TCPConn, other party) error {
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(testbed.Timeout)); err != nil {
		return err
	}
	buffered, content := bufio.NewReader(conn), p.content()
	if !p.Opens && p.Size > 0 {
		if _, err := buffered.Peek(1); err != nil {
			return fmt.Errorf("received nothing: %w", err)
		}
	}
	sent := make(chan error)
	go func() {
		_, err := io.CopyN(conn, pace(content, p.Size, p.WritePause), int64(p.Size))
		if err == nil && p.Ending == halfCloses {
			err = conn.CloseWrite()
		}
		sent <- err
	}()
	incoming := pace(buffered, other.Size+other.Tail, p.ReadPause)
	if p.Ending == closes {
		incoming = io.LimitReader(incoming, int64(other.Size))
	}
	got, err := summarize(incoming)
	if want, _ := summarize(other.content()); got != want {
		err = errors.Join(fmt.Errorf("received %s, want %s", got, want), err)
		conn.Close()
	} else if err != nil {
		err = fmt.Errorf("received everything but the EOF: %w", err)
	}
	if err = errors.Join(err, <-sent); err != nil {
		return err
	}
	_, err = io.Copy(conn, pace(content, p.Tail, p.WritePause))
	return err
}

// pacedReader pauses before each step.
type pacedReader struct {
	reader     io.Reader
	pause      time.Duration
	step, left int // in bytes
}

func pace(r io.Reader, size int, pause time.Duration) io.Reader {
	if pause == 0 {
		return r
	}
	return &pacedReader{reader: r, pause: pause, step: 1 + size/10}
}

func (r *pacedReader) Read(b []byte) (int, error) {
	if r.left == 0 {
		time.Sleep(r.pause)
		r.left = r.step
	}
	n, err := r.reader.Read(b[:min(len(b), r.left)])
	r.left -= n
	return n, err
}

func TestConsecutiveConversationsHaveEveryShape(t *testing.T) {
	shapes := map[string]bool{}
	for i := range uint64(conversationShapes) {
		c := generateConversation(*firstSeed + i)
		shapes[fmt.Sprint(c.Client.Opens, c.Client.Ending, c.Server.Ending)] = true
	}
	if len(shapes) != conversationShapes {
		t.Errorf("the shapes are %v, want %d", shapes, conversationShapes)
	}
}
