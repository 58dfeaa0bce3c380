package kubeclient

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

// Search reads a list in small pages, and returns the matches of the first page that has any. It also returns the
// resourceVersion of the list.
func Search[T any](ctx context.Context, c *Client, path string, matches func(*T) bool) ([]*T, string, error) {
	for query := (url.Values{"limit": {"100"}}); ; {
		var page struct {
			Metadata metav1.ListMeta
			Items    []*T
		}
		if err := c.Query(ctx, path, query, nil, &page); err != nil {
			return nil, "", err
		}
		var found []*T
		for _, item := range page.Items {
			if matches(item) {
				found = append(found, item)
			}
		}
		if len(found) > 0 || page.Metadata.Continue == "" {
			return found, page.Metadata.ResourceVersion, nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

// Await watches a list from a resourceVersion. It returns nil when an object matches or the server ends the watch.
func Await[T any](ctx context.Context, c *Client, path, version string, matches func(*T) bool) error {
	body, err := c.request(http.MethodGet, path, url.Values{"watch": {"true"}, "resourceVersion": {version}}).Stream(ctx)
	if err != nil {
		return shorten(err)
	}
	defer body.Close()
	for events := json.NewDecoder(body); ; {
		var event struct {
			Type   watch.EventType
			Object T
		}
		switch err := events.Decode(&event); {
		case errors.Is(err, io.EOF), event.Type == watch.Error:
			return nil
		case err != nil || matches(&event.Object):
			return err
		}
	}
}
