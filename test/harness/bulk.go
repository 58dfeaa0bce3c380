package harness

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"net/http"
	"path"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/fingerpost/fingerpost/tools"
)

// NewAPIServer starts a server for use outside of tests. The caller must close it.
func NewAPIServer() (*APIServer, error) { return NewAPIServerWith() }

// NewAPIServerWith is like [NewAPIServer], with additional kube-apiserver flags.
func NewAPIServerWith(args ...string) (*APIServer, error) {
	etcd, err := tools.Path("etcd")
	if err != nil {
		return nil, err
	}
	api, err := tools.Path("kube-apiserver")
	if err != nil {
		return nil, err
	}
	return startAPIServer(etcd, api, args...)
}

// PID returns the process ID of kube-apiserver.
func (s *APIServer) PID() int { return s.api.Pid() }

// Close stops the server and removes its files.
func (s *APIServer) Close() { s.close() }

// Again is like [APIServer.Restart], for use outside of tests. The restarted server's watch cache lacks earlier events,
// so it rejects watches from older resource versions.
func (s *APIServer) Again() error {
	s.api.Kill()
	return s.startAPI()
}

// WritePods writes pods, including their status, directly to etcd. It bypasses admission and validation and writes
// thousands of pods per second. The API server picks them up through its etcd watch. Pods must include every field that
// the server would set, such as the UID.
func (s *APIServer) WritePods(ctx context.Context, pods iter.Seq[*corev1.Pod]) error {
	return writeObjects(ctx, s, "pods", runtime.TypeMeta{APIVersion: "v1", Kind: "Pod"}, pods)
}

// WriteServices is [APIServer.WritePods] for Services.
func (s *APIServer) WriteServices(ctx context.Context, services iter.Seq[*corev1.Service]) error {
	return writeObjects(ctx, s, "services/specs", runtime.TypeMeta{APIVersion: "v1", Kind: "Service"}, services)
}

// WriteSlices is [APIServer.WritePods] for EndpointSlices.
func (s *APIServer) WriteSlices(ctx context.Context, slices iter.Seq[*discoveryv1.EndpointSlice]) error {
	return writeObjects(ctx, s, "endpointslices", runtime.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"}, slices)
}

type storedObject interface {
	metav1.Object
	Marshal() ([]byte, error)
}

// writeObjects writes objects of one kind under an etcd key prefix.
func writeObjects[T storedObject](ctx context.Context, s *APIServer, dir string, kind runtime.TypeMeta, objects iter.Seq[T]) error {
	type put struct {
		Key   string `json:"key"`
		Value string `json:"value"`
	}
	type op struct {
		Put put `json:"requestPut"`
	}
	const maxOps = 100 // etcd limits a transaction to 128 operations and 1.5 MiB
	var ops []op
	flush := func() error {
		if len(ops) == 0 {
			return nil
		}
		body, err := json.Marshal(map[string]any{"success": ops})
		if err != nil {
			return err
		}
		ops = ops[:0]
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.etcdURL+"/v3/kv/txn", bytes.NewReader(body))
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		answer, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
		if err != nil {
			return err
		}
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("etcd: %s: %s", resp.Status, answer)
		}
		return nil
	}
	for o := range objects {
		raw, err := o.Marshal()
		if err != nil {
			return err
		}
		stored := runtime.Unknown{TypeMeta: kind, Raw: raw}
		value, err := stored.Marshal()
		if err != nil {
			return err
		}
		ops = append(ops, op{put{
			Key:   base64.StdEncoding.EncodeToString([]byte(path.Join("/registry", dir, o.GetNamespace(), o.GetName()))),
			Value: base64.StdEncoding.EncodeToString(append([]byte("k8s\x00"), value...)),
		}})
		if len(ops) == maxOps {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return flush()
}
