//go:build integration

package healthy_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// unreadable is the code of the alarm for a view that returns an error.
const unreadable = "unreadable"

// subject is an object of "fingerpost explain".
type subject struct {
	kind            string
	name            string // for a call, its path
	from, authority string // only for a call
}

func explainPod(id string) subject       { return subject{kind: "pod", name: id} }
func explainWorkload(id string) subject  { return subject{kind: "workload", name: id} }
func explainService(name string) subject { return subject{kind: "service", name: name} }

func explainCall(from string, to *workload) subject {
	return subject{kind: "call", name: to.mainMethod(), from: from, authority: to.authority()}
}

func (s subject) path() string {
	query := url.Values{"name": {s.name}}
	if s.kind == "call" {
		query = url.Values{"from": {s.from}, "authority": {s.authority}, "path": {s.name}}
	}
	query.Set(adminapi.HighlightsParam, "true")
	return "/explain/" + s.kind + "?" + query.Encode()
}

func (s subject) args() []string {
	if s.kind == "call" {
		return []string{s.name, "--from", s.from, "--authority", s.authority}
	}
	return []string{s.name}
}

type explanation struct {
	agent.Explanation
	Code       string               `json:"code"`    // only for a call
	Cluster    string               `json:"cluster"` // only for a call
	Route      string               `json:"route"`   // only for a call
	Highlights []adminapi.Highlight `json:"highlights"`
}

// session is one connection to the admin socket, so all its responses come from the same agent.
type session struct{ client *http.Client }

func newSession(socket string) *session {
	var hasDialed atomic.Bool
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if wasDialed := hasDialed.Swap(true); wasDialed {
			return nil, errors.New("the agent closed the connection")
		}
		return (&net.Dialer{}).DialContext(ctx, "unix", socket)
	}
	transport := &http.Transport{DialContext: dial, MaxConnsPerHost: 1}
	return &session{&http.Client{Transport: transport, Timeout: testbed.Timeout}}
}

func (s *session) close() { s.client.CloseIdleConnections() }

// get decodes a response, unless into is nil.
func (s *session) get(path string, into any) error {
	response, err := s.client.Get("http://agent" + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("GET %s: %s: %s", path, response.Status, body)
	case into == nil:
		return nil
	}
	return json.Unmarshal(body, into)
}

func (s *session) isReady() bool { return s.get("/ready", nil) == nil }

func alarmsOf(view string, problems []diagnosis.Problem) (alarms []alarm) {
	for _, p := range diagnosis.Filter(problems, diagnosis.Problem.NeedsAttention) {
		alarms = append(alarms, alarm{view: view, code: p.Code, text: p.String()})
	}
	return alarms
}

func errorAlarms(view string, err error) []alarm {
	return []alarm{{view: view, code: unreadable, text: err.Error()}}
}

func (s *session) statusAlarms() []alarm {
	const view = "/status"
	var status agent.Status
	if err := s.get(view, &status); err != nil {
		return errorAlarms(view, err)
	}
	return alarmsOf(view, status.Problems)
}

func (s *session) proxyAlarms() (alarms []alarm) {
	const view = "/proxies"
	var proxies []agent.ProxyView
	if err := s.get(view, &proxies); err != nil {
		return errorAlarms(view, err)
	}
	for i := range proxies {
		alarms = append(alarms, alarmsOf(view, proxies[i].Diagnose())...)
	}
	return alarms
}

// callAlarms judges the call metrics with the functions that the commands and the map use.
func (s *session) callAlarms() []alarm {
	const view = "/calls"
	var reports []callstats.Report
	var pools []callstats.Pool
	if err := errors.Join(s.get(view, &reports), s.get("/calls/pools", &pools)); err != nil {
		return errorAlarms(view, err)
	}
	return alarmsOf(view, slices.Concat(
		callstats.ReportedProblems(reports),
		callstats.DiagnoseCalls(reports),
		callstats.DiagnoseConnections(callstats.SumConnections(reports)),
		callstats.DiagnosePods(callstats.SumPods(pools))))
}

func (s *session) explanationAlarms(of subject) (alarms []alarm) {
	view := "/explain/" + of.kind
	var e explanation
	if err := s.get(of.path(), &e); err != nil {
		return errorAlarms(view, err)
	}
	raise := func(code, text string) {
		alarms = append(alarms, alarm{view: view, code: code, text: of.name + ": " + text})
	}
	if e.Failing != "" {
		raise(failing, e.Verdict)
	}
	if e.Code != "" && e.Code != "OK" { // a new agent cannot predict a call yet
		raise(e.Code, e.Verdict)
	}
	for _, h := range e.Highlights {
		if h.IsWarning {
			raise(h.What, h.Says+"; the verdict was: "+e.Verdict)
		}
	}
	return alarms
}
