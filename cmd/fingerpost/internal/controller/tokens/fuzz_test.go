package tokens_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/tokens"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// withSignature returns the token with the given claims that the API server of FuzzIdentify accepts.
func withSignature(encodedClaims string) string {
	return fmt.Sprintf("header.%s.%x", encodedClaims, sha256.Sum256([]byte(encodedClaims)))
}

// FuzzIdentify presents a signed token, and then the same claims with another signature. Only the first may be
// accepted, although it is cached by then.
func FuzzIdentify(f *testing.F) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review authenticationv1.TokenReview
		_ = json.NewDecoder(r.Body).Decode(&review) // an invalid request has no token
		parts := strings.Split(review.Spec.Token, ".")
		review.Status = reviewStatus{
			Authenticated: len(parts) == 3 && review.Spec.Token == withSignature(parts[1]),
			Audiences:     review.Spec.Audiences,
			User: authenticationv1.UserInfo{
				Username: "system:serviceaccount:shop:cart",
				Extra:    map[string]authenticationv1.ExtraValue{"authentication.kubernetes.io/pod-name": {"cart-0"}, extraUID: {"uid"}},
			},
		}
		_ = json.NewEncoder(w).Encode(review)
	}))
	f.Cleanup(server.Close)
	api, err := kubeclient.New(&rest.Config{Host: server.URL, QPS: -1})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(api.Close)
	const valid = `{"exp":9e9,"aud":["other","` + protocol.Audience + `"]}`
	for _, claims := range []string{
		valid, `{"exp":9e9,"aud":"` + protocol.Audience + `"}`, `{"exp":1,"aud":null}`, `{"exp":-1e300,"aud":[[]]}`, "null",
		`{"exp":9e9,"aud":"` + strings.Repeat("a", 8<<10) + `"}`,
	} {
		f.Add([]byte(claims), "forged")
	}
	f.Add([]byte(valid), "a.b")
	f.Fuzz(func(t *testing.T, claims []byte, signature string) {
		reviewer, encoded, begun := tokens.New(api, time.Hour), base64.RawURLEncoding.EncodeToString(claims), time.Now()
		identity, err := reviewer.Identify(t.Context(), "agent", withSignature(encoded))
		switch {
		case err == nil && (identity.UID != "uid" || identity.Expires.Before(begun)):
			t.Errorf("accepted %+v", identity)
		case err != nil && (!tokens.IsRefused(err) || string(claims) == valid):
			t.Errorf("got %v", err)
		case err != nil && len(err.Error()) > 2<<10:
			t.Errorf("the refusal, which agents cache, has %d bytes", len(err.Error()))
		}
		if forged := "header." + encoded + "." + signature; forged != withSignature(encoded) {
			if identity, err := reviewer.Identify(t.Context(), "agent", forged); !tokens.IsRefused(err) {
				t.Errorf("a forged token yields %+v, %v", identity, err)
			}
		}
	})
}
