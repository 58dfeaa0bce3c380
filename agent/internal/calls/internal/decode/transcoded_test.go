package decode

import "testing"

// The sidecar transcoded the call to gRPC, and the server's status to the HTTP status that the caller got.
func TestFailedCallsWithJSONHaveTheirHTTPStatus(t *testing.T) {
	for cluster, want := range map[string]string{
		"backend/shop/cart/80": "HTTP 404",
		"shop/shop.v1.Cart":    "UNIMPLEMENTED", // only routes transcode
	} {
		tags := Tags{Cluster: cluster, Path: "/shop.v1.Cart/Get?404,-,-,/,application/json,!-", Code: "12"}
		if e := tags.ending(); e.status() != want {
			t.Errorf("%s: got %s, want %s", cluster, e.status(), want)
		}
	}
}
