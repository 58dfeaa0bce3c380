package tlsclients

import (
	"context"
	"encoding/base64"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// FuzzToken checks that a token authenticates only a pod of this node, and only if the controller accepts it. A refused
// token, which anyone on the network can send, costs little memory.
func FuzzToken(f *testing.F) {
	const valid = `{"exp":9e9,"kubernetes.io":{"namespace":"shop","pod":{"name":"web","uid":"uid-web"},"node":{"name":"n1"}}}`
	for _, claims := range []string{
		valid,
		strings.Replace(valid, "9e9", "-1e300", 1),
		strings.Replace(valid, "uid-web", "uid-remote", 1),
		strings.Replace(valid, "uid-web", "uid-unknown", 1),
		strings.Replace(valid, `"web"`, `"remote"`, 1),
		strings.Replace(valid, "n1", strings.Repeat("n", 8<<10), 1),
		valid + strings.Repeat(" ", 16<<10),
		"null",
	} {
		f.Add("header.", []byte(claims), true)
		f.Add("header.", []byte(claims), false)
	}
	f.Add("a.b.", []byte(valid), true)
	f.Fuzz(func(t *testing.T, header string, claims []byte, isSigned bool) {
		token := header + base64.RawURLEncoding.EncodeToString(claims) + ".signature"
		agent := newFixture()
		if !isSigned {
			agent.controller.err = errRefused
		}
		ctx, cancel := context.WithCancel(metadata.NewIncomingContext(t.Context(), metadata.Pairs("authorization", "Bearer "+token)))
		cancel() // do not wait for unknown pods
		begun := time.Now().Unix()
		caller, err := agent.authenticate(ctx)
		if err == nil {
			c, _ := protocol.UnverifiedClaims(strings.TrimSpace(token))
			if !isSigned || agent.controller.requests.Load() != 1 || len(strings.TrimSpace(token)) > 16<<10 ||
				caller.Pod != "shop/web" || c.Kubernetes.Pod.UID != "uid-web" || c.Expires < float64(begun) {
				t.Errorf("authenticated %+v with the claims %+v", caller, c)
			}
			return
		}
		if isSigned && header == "header." && string(claims) == valid {
			t.Errorf("the valid token was refused: %v", err)
		}
		if caller.Pod != "" || agent.accepted.Load() != 0 || len(err.Error()) > 4<<10 {
			t.Errorf("a refused token yields %+v and an error of %d bytes", caller, len(err.Error()))
		}
		for text := range agent.logged {
			if len(text) > 4<<10 {
				t.Errorf("logged and kept %d bytes", len(text))
			}
		}
	})
}
