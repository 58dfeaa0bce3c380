package collect_test

import (
	"io"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"github.com/fingerpost/fingerpost/agent/collect"
)

// rawBytesCodec is a server's codec that sends bytes without a copy, and reads nothing.
type rawBytesCodec struct{}

func (rawBytesCodec) Name() string { return "proto" }
func (rawBytesCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}
func (rawBytesCodec) Unmarshal(mem.BufferSlice, any) error { return nil }

var _ encoding.CodecV2 = rawBytesCodec{}

// A server that trickles bytes must not keep the session open.
func TestSlowServerIsEndedByTheBudget(t *testing.T) {
	for _, tc := range []struct {
		name  string
		greet string // sent before the trickle
		class collect.Class
	}{
		{"from the start", "", ""},
		// A frame of an unknown type, which HTTP/2 clients ignore.
		{"after the settings", "\x00\x00\x00\x04\x00\x00\x00\x00\x00" + "\x00\x10\x00\xfa\x00\x00\x00\x00\x00", collect.Deadline},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := acceptEach(t, func(c net.Conn) {
				_, _ = io.WriteString(c, tc.greet)
				gone := make(chan struct{})
				go func() { defer close(gone); _, _ = io.Copy(io.Discard, c) }()
				tick := time.NewTicker(100 * time.Millisecond)
				defer tick.Stop()
				for range 1000 {
					select {
					case <-gone:
						return
					case <-tick.C:
						if _, err := c.Write([]byte{0}); err != nil {
							<-gone
							return
						}
					}
				}
			})
			r, err := reflectServer(t, l, collect.Budget{Wall: time.Second})
			if tc.class != "" {
				checkFailure(t, err, tc.class)
			} else if err != nil || len(r.Services) > 0 {
				t.Errorf("%+v, %v", r, err) // its first bytes are no HTTP/2
			}
			if n := l.accepted.Load(); n != 1 {
				t.Errorf("%d connections, want 1", n)
			}
		})
	}
}
