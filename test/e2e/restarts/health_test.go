//go:build integration

package restarts_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// fetch requests a page over TCP, and returns status code and body.
func fetch(t *testing.T, url string) (int, string, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testbed.Timeout}).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

func TestHTTPAddressInUseIsBoundOnceItIsFree(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	holder, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	addr := holder.Addr().String()
	a := s.StartAgent(t, "--source", w.Write().Source(), "--http-address", addr).WaitReady()
	rig.Eventually(t, testbed.Timeout, func() error {
		if part := a.Status().Parts["http"]; !strings.HasPrefix(part, "off: ") || !strings.Contains(part, addr) {
			return fmt.Errorf("status of http is %q", part)
		}
		return nil
	})
	if n := len(a.Services()); n != 1 {
		t.Errorf("%d services", n)
	}
	holder.Close()
	rig.Eventually(t, testbed.Timeout, func() error {
		code, body, err := fetch(t, "http://"+addr+"/live")
		if err == nil && code != http.StatusOK {
			err = fmt.Errorf("/live: %d %s", code, body)
		}
		return err
	})
	a.WaitPart("http", "on")
	if code, _, err := fetch(t, "http://"+addr+"/debug/pprof/"); err != nil || code != http.StatusNotFound {
		t.Errorf("pprof over TCP: %d %v", code, err)
	}
	a.WaitLoggedOnce("failed to listen on HTTP address")
}

func TestReadyPageGivesTheReason(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	r.Hold()
	w.Serve("web-1-a", []string{"shop.Web"}, r.ServerOption())
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitLive()
	pages := func(ready bool, why string) error {
		code, body, err := a.Get("/live")
		if err != nil || code != http.StatusOK || strings.TrimSpace(body) != `{"live":true}` {
			return fmt.Errorf("/live: %d %s %w", code, body, errors.Join(err))
		}
		want := http.StatusServiceUnavailable
		if ready {
			want = http.StatusOK
		}
		var answer map[string]any
		if code, body, err = a.Get("/ready"); err == nil {
			err = json.Unmarshal([]byte(body), &answer)
		}
		reason, _ := answer["reason"].(string)
		if err != nil || code != want || answer["ready"] != ready || len(answer) != 2 || !strings.Contains(reason, why) || (why == "") != (reason == "") {
			return fmt.Errorf("/ready: %d %s, want %d and reason %q (%w)", code, body, want, why, errors.Join(err))
		}
		return nil
	}
	rig.Eventually(t, testbed.Timeout, func() error { return pages(false, "prod/ReplicaSet/web-1") })
	r.Release()
	rig.Eventually(t, testbed.Timeout, func() error { return pages(true, "") })
}

func TestMetricsHaveNoSeriesForEachOwner(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	for i := range 30 {
		w.Serve(fmt.Sprintf("x%d-1-a", i), []string{fmt.Sprintf("shop.X%d", i)})
	}
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	rig.Eventually(t, testbed.Timeout, func() error {
		if n := a.Status().Owners["known"]; n != 31 {
			return fmt.Errorf("%d owners are known", n)
		}
		return nil
	})
	code, body, err := a.Get("/metrics")
	if err != nil || code != http.StatusOK {
		t.Fatalf("/metrics: %d %v", code, err)
	}
	series, own := 0, 0
	for line := range strings.Lines(body) {
		if strings.HasPrefix(line, "#") || strings.TrimSpace(line) == "" {
			continue
		}
		series++
		if strings.HasPrefix(line, "fingerpost_") {
			own++
		}
		if strings.Contains(line, "shop.X") || strings.Contains(line, "uid-x") {
			t.Errorf("a metric has a series for each owner or service: %s", line)
		}
	}
	if own == 0 || series >= 300 {
		t.Errorf("%d series, %d of them named fingerpost_; want some of these, and fewer than 300 in all", series, own)
	}
	for _, want := range []string{`fingerpost_owners{knowledge="known"} 31`, `fingerpost_pods{state="serving"} 31`, "fingerpost_source_synced 1", "fingerpost_build_info{"} {
		if !strings.Contains(body, want) {
			t.Errorf("/metrics does not have %s", want)
		}
	}
}
