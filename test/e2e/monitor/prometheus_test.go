//go:build integration

package monitor_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// prometheus is a running Prometheus with the rules of the chart.
type prometheus struct {
	t       *testing.T
	address string
}

// startPrometheus starts Prometheus with the given YAML scrape configurations. It scrapes and evaluates rules every
// second, and fires alerts without their "for" delay.
func startPrometheus(t *testing.T, scrapes string) *prometheus {
	t.Helper()
	program := harness.Tool(t, "prometheus")
	rules, err := os.ReadFile(files + "rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	rules = regexp.MustCompile(`(?m)^ +(interval|for): .*\n`).ReplaceAll(rules, nil)
	dir := t.TempDir()
	config := "global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}\nrule_files: [rules.yaml]\nscrape_configs:\n" + scrapes
	for name, text := range map[string]string{"rules.yaml": string(rules), "prometheus.yaml": config} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	p := &prometheus{t, fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t))}
	startProcess(t, exec.Command(program, "--config.file="+filepath.Join(dir, "prometheus.yaml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+p.address))
	rig.Eventually(t, testbed.Timeout, func() error {
		var ready []any
		return p.get("/api/v1/label/job/values", nil, &ready)
	})
	return p
}

// get decodes the data field of an API response.
func (p *prometheus) get(path string, query url.Values, data any) error {
	client := http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + p.address + path + "?" + query.Encode())
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer := struct {
		Error string
		Data  any
	}{Data: data}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return fmt.Errorf("%s: %s: %w", path, resp.Status, err)
	}
	if answer.Error != "" {
		return fmt.Errorf("%s: %s", query, answer.Error)
	}
	return nil
}

// query runs an instant query and returns the values by label set, omitting NaN.
func (p *prometheus) query(expr string) (map[string]string, error) {
	var data struct {
		Result []struct {
			Metric map[string]string
			Value  [2]any
		}
	}
	if err := p.get("/api/v1/query", url.Values{"query": {expr}}, &data); err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, r := range data.Result {
		if v := fmt.Sprint(r.Value[1]); v != "NaN" {
			labels, err := json.Marshal(r.Metric)
			if err != nil {
				return nil, err
			}
			values[string(labels)] = v
		}
	}
	return values, nil
}

// waitData waits until an expression has a value.
func (p *prometheus) waitData(expr string) {
	p.t.Helper()
	rig.Eventually(p.t, testbed.Timeout, func() error {
		values, err := p.query(expr)
		if err == nil && len(values) == 0 {
			err = fmt.Errorf("no data for %s", expr)
		}
		return err
	})
}

// waitNoData waits until an expression has no value.
func (p *prometheus) waitNoData(expr string) {
	p.t.Helper()
	rig.Eventually(p.t, testbed.Timeout, func() error {
		values, err := p.query(expr)
		if err == nil && len(values) > 0 {
			err = fmt.Errorf("%s is %v", expr, values)
		}
		return err
	})
}

// labelValues evaluates a variable query, label_values(SELECTOR,LABEL), like Grafana does.
func (p *prometheus) labelValues(query string) ([]string, error) {
	query = strings.TrimSuffix(strings.TrimPrefix(query, "label_values("), ")")
	i := strings.LastIndexByte(query, ',')
	var values []string
	err := p.get("/api/v1/label/"+query[i+1:]+"/values", url.Values{"match[]": {query[:i]}, "start": {fmt.Sprint(time.Now().Add(-time.Hour).Unix())}}, &values)
	return values, err
}
