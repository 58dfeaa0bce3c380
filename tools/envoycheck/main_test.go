package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
)

// startHub imitates Docker Hub, with one tag on each page. Without tags, it refuses all requests.
func startHub(t *testing.T, tags ...string) string {
	mux := http.NewServeMux()
	mux.HandleFunc("/v2/repositories/envoyproxy/envoy/tags", func(w http.ResponseWriter, r *http.Request) {
		if len(tags) == 0 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		page, _ := strconv.Atoi(r.URL.Query().Get("page"))
		next := "null"
		if page+1 < len(tags) {
			next = fmt.Sprintf(`"http://%s%s?page=%d"`, r.Host, r.URL.Path, page+1)
		}
		fmt.Fprintf(w, `{"next": %s, "results": [{"name": %q}]}`, next, tags[page])
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

func TestCheckPassesOnlyForTheLatestPatchRelease(t *testing.T) {
	const pinned = "distroless-v1.40.2"
	for _, tc := range []struct {
		name string
		tags []string
		want string // in the error; empty for none
	}{
		{"older patch", []string{"distroless-v1.40.1", pinned}, ""},
		{"other minor versions", []string{pinned, "distroless-v1.41.5", "distroless-v1.400.5"}, ""},
		{"other variants", []string{pinned, "contrib-distroless-v1.40.3", "distroless-v1.40.3-rc1", "distroless-v1.40-latest"}, ""},
		{"newer patches", []string{pinned, "distroless-v1.40.10", "distroless-v1.40.9"}, "distroless-v1.40.10 is newer"},
		{"pinned tag is missing", []string{"distroless-v1.40.1"}, "does not list"},
		{"rate limit", nil, "429"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			err := check(t.Context(), startHub(t, tc.tags...), "docker.io/envoyproxy/envoy:"+pinned)
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}

func TestCheckUnderstandsTheDefaultImage(t *testing.T) {
	_, tag, _ := strings.Cut(wellknown.SidecarImage, ":")
	if err := check(t.Context(), startHub(t, tag), wellknown.SidecarImage); err != nil {
		t.Error(err)
	}
}
