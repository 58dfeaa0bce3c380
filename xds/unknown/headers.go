package unknown

import (
	"encoding/base64"
	"strings"

	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
)

// The calls that arrive here are meant for other servers, which may accept headers that grpc-go rejects before it calls
// a handler or interceptor. The sidecar cannot remove those headers, because they would also be missing when it retries
// the call at a pod. The server therefore rewrites them as it reads the connection.

// maxRequest is the maximum size of a reflection request in bytes. It names one symbol or file.
const maxRequest = 64 << 10

// serverOptions returns the options that apply [acceptable] to every request, and charge it to a budget: that of c, or
// else a new one. c may be nil.
func serverOptions(c credentials.TransportCredentials) []grpc.ServerOption {
	if c == nil {
		c = insecure.NewCredentials()
	}
	charging, ok := c.(intake.Credentials)
	if !ok {
		charging = intake.Credentials{TransportCredentials: c, Budget: intake.NewBudget(nil)}
	}
	charging.Rewrite = acceptable
	return append(charging.ServerOptions(),
		grpc.ForceServerCodecV2(intake.Codec{CodecV2: encoding.GetCodecV2(proto.Name)}),
		grpc.MaxRecvMsgSize(maxRequest),
		grpc.StaticStreamWindowSize(maxRequest),          // otherwise the window grows for calls that nothing reads
		grpc.RPCDecompressor(grpc.NewGZIPDecompressor()), //nolint:staticcheck // its replacement affects all servers
	)
}

// acceptable returns a header in a form that grpc-go accepts.
func acceptable(f hpack.HeaderField) hpack.HeaderField {
	switch {
	case f.Name == "grpc-encoding":
		f.Value = "gzip" // only reflection reads messages
	case strings.HasSuffix(f.Name, "-bin") && !isBase64(f.Value): // for example, values that are joined by commas
		f.Value = ""
	}
	return f
}

func isBase64(text string) bool {
	encoding := base64.RawStdEncoding
	if len(text)%4 == 0 {
		encoding = base64.StdEncoding
	}
	_, err := encoding.DecodeString(text)
	return err == nil
}
