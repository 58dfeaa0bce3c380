package kubeclient_test

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/features"
	featurestesting "k8s.io/client-go/features/testing"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// streamedList responds with 1,000 pods, and counts those that the client has read.
type streamedList struct{ read atomic.Int64 }

func (l *streamedList) RoundTrip(*http.Request) (*http.Response, error) {
	body, events := io.Pipe()
	go func() {
		defer events.Close()
		for range 1000 {
			_, err := io.WriteString(events, `{"type":"ADDED","object":{"apiVersion":"v1","kind":"Pod"}}`)
			if err != nil {
				return
			}
			l.read.Add(1)
		}
	}()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}, Body: body}, nil
}

// eventsReadAhead returns how many events client-go reads from a streamed list that nobody consumes.
func eventsReadAhead(t *testing.T) (n int64) {
	synctest.Test(t, func(t *testing.T) {
		var list streamedList
		client, err := kubeclient.NewREST(&rest.Config{Host: "http://api.test"}, &http.Client{Transport: &list},
			corev1.SchemeGroupVersion, kubeclient.Codecs(corev1.AddToScheme))
		if err != nil {
			t.Fatal(err)
		}
		w, err := client.Get().Resource("pods").Param("sendInitialEvents", "true").Watch(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer w.Stop()
		synctest.Wait()
		n = list.read.Load()
	})
	return n
}

func TestStreamedListHoldsOneObjectAtATime(t *testing.T) {
	featurestesting.SetFeatureDuringTest(t, features.WatchListClientConcurrentDecoding, true)
	if n := eventsReadAhead(t); n < 100 {
		t.Errorf("control: client-go read only %d events ahead", n)
	}
	kubeclient.DisableReadAhead()
	if n := eventsReadAhead(t); n != 1 {
		t.Errorf("client-go read %d events ahead, want 1", n)
	}
}
