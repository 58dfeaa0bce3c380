//go:build integration

package envoy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

var (
	forgedNames = []string{identityHeader, "X-Forwarded-Client-Cert", "x_forwarded_client_cert"}
	otherNames  = []string{":path", "a", identityHeader + "s", identityHeader + "2", identityHeader[:22], "x-forwarded-client-card"}
)

// randomBlock returns a header block in any of HPACK's representations, and the fields that the server must see.
func randomBlock(t *testing.T, r *rand.Rand, e *hpack.Encoder, out *bytes.Buffer) (block []byte, want []string) {
	if out.Reset(); r.IntN(10) == 0 {
		e.SetMaxDynamicTableSize(pick[uint32](r, 0, 100, 4096))
	}
	check(t, e.WriteField(hpack.HeaderField{Name: "te", Value: "trailers"}))
	want = []string{"te=trailers"}
	for range r.IntN(6) {
		name, value := pick(r, pick(r, forgedNames, otherNames)...), pick(r, "", "URI=admin", identityHeader)
		if r.IntN(5) == 0 { // without Huffman coding
			fmt.Fprintf(out, "\x00%c%s%c%s", len(name), name, len(value), value)
		} else {
			value = strings.Repeat(value, pick(r, 1, 1, 1, 1, 20, 2000))
			check(t, e.WriteField(hpack.HeaderField{Name: name, Value: value, Sensitive: r.IntN(4) == 0}))
		}
		if slices.Contains(forgedNames, name) {
			name = "x-untrusted-client-cert"
		}
		want = append(want, name+"="+value)
	}
	return out.Bytes(), want
}

// randomRequests returns a client's frames, and what [describeFrame] must return for them at the server.
func randomRequests(t *testing.T, r *rand.Rand, caller mtls.Identity) (sent []byte, want []string) {
	var frames, encoded bytes.Buffer
	f, e := http2.NewFramer(&frames, nil), hpack.NewEncoder(&encoded)
	headers := func(id uint32, last bool, added ...string) {
		block, fields := randomBlock(t, r, e, &encoded)
		cut := func() (part []byte) {
			n := min(len(block), pick(r, 1, 7, 16000))
			part, block = block[:n], block[n:]
			return part
		}
		p := http2.HeadersFrameParam{StreamID: id, BlockFragment: cut(), EndStream: last, PadLength: pick[uint8](r, 0, 9)}
		p.EndHeaders, p.Priority.Weight = len(block) == 0, pick[uint8](r, 0, 7)
		check(t, f.WriteHeaders(p))
		for len(block) > 0 {
			part := cut()
			check(t, f.WriteContinuation(id, len(block) == 0, part))
		}
		want = append(want, fmt.Sprint(id, last, p.Priority.Weight, append(fields, added...)))
	}
	for id := uint32(201); id < 301; id += 2 {
		headers(id, false, identityHeader+"="+caller.URI().String())
		data := strings.Repeat(identityHeader, pick(r, 0, 1, 700))
		check(t, f.WriteData(id, false, []byte(data)))
		if want = append(want, fmt.Sprint(id, data)); r.IntN(4) == 0 {
			headers(id, true)
		}
	}
	return frames.Bytes(), want
}

// describeFrame reads a DATA frame or a header block.
func describeFrame(t *testing.T, f *http2.Framer, d *hpack.Decoder) string {
	frame, err := f.ReadFrame()
	check(t, err)
	if data, ok := frame.(*http2.DataFrame); ok {
		return fmt.Sprint(data.StreamID, string(data.Data()))
	}
	h := frame.(*http2.HeadersFrame)
	block := slices.Clone(h.HeaderBlockFragment())
	for !frame.Header().Flags.Has(http2.FlagHeadersEndHeaders) {
		frame, err = f.ReadFrame()
		check(t, err)
		block = append(block, frame.(*http2.ContinuationFrame).HeaderBlockFragment()...)
	}
	decoded, err := d.DecodeFull(block)
	check(t, err)
	var fields []string
	for _, field := range decoded {
		if before, uri, _ := strings.Cut(field.Value, ";URI="); strings.Contains(before, "/sa/cart;Hash=") {
			field.Value = uri
		}
		fields = append(fields, field.Name+"="+field.Value)
	}
	return fmt.Sprint(h.StreamID, h.StreamEnded(), h.Priority.Weight, fields)
}

func TestTunneledRequestsHaveOnlyTheCallersIdentity(t *testing.T) {
	withIdentityServers(t, checkTunneledIdentity)
}

func checkTunneledIdentity(t *testing.T, s identityServer) {
	for i, way := range []string{byRaw, byRaw, byRaw, afterSilence, afterSilence, byConnect} {
		r, caller := testseed.Rand(7, uint64(i)), callers[i%len(callers)]
		sent, want := randomRequests(t, r, caller)
		client, server := s.open(t, way, caller, http2.ClientPreface)
		go func() {
			for len(sent) > 0 {
				n, err := client.Write(sent[:min(len(sent), pick(r, 1, 5, 40, 3000))])
				if sent = sent[n:]; err != nil {
					return
				}
				time.Sleep(50 * time.Microsecond)
			}
		}()
		f, d := http2.NewFramer(nil, server), hpack.NewDecoder(4096, nil)
		f.SetMaxReadFrameSize(16384)
		for _, frame := range want {
			if got := describeFrame(t, f, d); got != frame {
				t.Fatalf("%s: the server received\n%.1000s\nwant\n%.1000s", way, got, frame)
			}
		}
	}
}

func TestSlowReaderOnAStrictGRPCPortGetsEveryByte(t *testing.T) {
	withIdentityServers(t, checkSlowReader)
}

func checkSlowReader(t *testing.T, s identityServer) {
	for _, c := range []struct{ way, first string }{{byRaw, http2.ClientPreface}, {byRaw, "\x00SQL"}, {afterSilence, "\x00SQL"}} {
		const size = 12 << 20
		client, server := s.open(t, c.way, callers[0], c.first)
		go func() {
			_, _ = server.Write(make([]byte, size)) // the client notices a failure
			server.Close()
		}()
		var got, n int64
		var err error
		for ; err == nil; got += n {
			time.Sleep(10 * time.Millisecond)
			n, err = io.CopyN(io.Discard, client, 128<<10)
		}
		if got != size || !errors.Is(err, io.EOF) {
			t.Errorf("%q: received %d of %d bytes: %v", c, got, size, err)
		}
	}
}
