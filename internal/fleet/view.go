package fleet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// timeout bounds one request to an agent.
	timeout = 10 * time.Second
	// maxRequests bounds the requests that run at the same time.
	maxRequests = 16
	// maxAttempts is how many agents are asked what any of them knows, until one answers.
	maxAttempts = 5
)

// View answers the GET paths of the agents' admin API for the whole cluster.
//
//	/services, /owners           what any agent knows: the answer of one
//	/proxies, /paths, /peers,    what each agent knows: the rows of all, in one list. Each row has the node
//	/status, /decisions, /tls    of its agent as "agent". /peers leaves out rows without a connection.
//	/nodes                       a row for each node, with what agents say of it where they differ
//	/explain/…                   the answer of the agent of the pod's node, else of any
//	/wait                        done if it is for all agents
//	/calls, /calls/recent        what the sidecars of all nodes report, each element with its node as "agent". The
//	                             value node of a query for the latter, which may be repeated, is a node to ask alone.
//	/calls/inbound               what the sidecars of all nodes have received, summed up
//	/calls/history               the answer of one
//	/calls/unused                the same, with the silent clients of all nodes
//
// It is safe for concurrent use.
type View struct {
	Client Client
	// Namespace restricts all answers to objects of one namespace; empty: no restriction. What belongs to no
	// namespace, such as /status, is refused then with [ErrForbidden]. Of calls from and to other namespaces the other
	// side is hidden.
	Namespace string
	// Warn is called for each agent that did not answer, before Get returns; nil: not at all.
	Warn func(string)
}

// Get returns the answer in JSON.
func (v *View) Get(ctx context.Context, path string, query url.Values) ([]byte, error) {
	var get func(context.Context, []Agent, string, url.Values) ([]byte, error)
	switch path {
	case "/services", "/owners":
		get = v.getRows
	case "/proxies", "/paths", "/decisions":
		get = v.merge
	case "/status", "/peers", "/nodes", "/tls":
		if v.Namespace != "" {
			return nil, fmt.Errorf("%w: %s is about the nodes of the cluster", ErrForbidden, strings.TrimPrefix(path, "/"))
		}
		get = v.merge
		if path == "/nodes" {
			get = v.nodes
		}
	case "/wait":
		if v.Namespace != "" {
			return nil, fmt.Errorf("%w: wait is about clients of all namespaces", ErrForbidden)
		}
		get = v.wait
	case "/calls":
		get = v.mergeReports
	case "/calls/recent":
		get = v.mergeRecent
	case "/calls/inbound":
		get = v.mergeInbound
	case "/calls/history":
		get = v.history
	case "/calls/unused":
		get = v.unused
	case "/explain/pod", "/explain/workload", "/explain/service", "/explain/call":
		if err := v.checkSubject(path, query); err != nil {
			return nil, err
		}
		get = v.explain
	default:
		return nil, fmt.Errorf("no agent answers %s for the cluster", path)
	}
	all, err := v.Client.Agents(ctx)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, errors.New("the cluster has no agent: is Fingerpost installed?")
	}
	return get(ctx, all, path, query)
}

// CallerOf returns the pod whose call a query to /explain/call is about, as NAMESPACE/NAME. If no pod is named it is
// NAMESPACE/ where names are looked up in a namespace, else empty.
func CallerOf(query url.Values) string {
	from, namespace := query.Get("from"), query.Get("namespace")
	if from != "" || namespace == "" {
		return from
	}
	return namespace + "/"
}

// checkSubject returns an error if the question is about a pod or workload of another namespace.
func (v *View) checkSubject(path string, query url.Values) error {
	subject := query.Get("name")
	if path == "/explain/call" {
		subject = CallerOf(query)
	}
	if namespace, _, _ := strings.Cut(subject, "/"); v.Namespace != "" && path != "/explain/service" && namespace != v.Namespace {
		return fmt.Errorf("%w: %q is not in namespace %s", ErrForbidden, subject, v.Namespace)
	}
	return nil
}

func (v *View) warn(a Agent, err error) {
	if v.Warn != nil {
		v.Warn(fmt.Sprintf("the agent of node %s does not answer: %v", a.Node, err))
	}
}

func (v *View) ask(ctx context.Context, a Agent, path string, query url.Values) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := v.Client.Get(ctx, a, path, query)
	var refused *RefusedError
	if errors.As(err, &refused) && refused.Text == UnknownPath {
		err = fmt.Errorf("it is of an earlier release, which has no %s: upgrade it", path)
	}
	return body, err
}

// askAny returns the first answer, and the agent that gave it. Ready agents are asked first.
func (v *View) askAny(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, Agent, error) {
	all = readyFirst(all)
	var failed error
	for _, a := range all[:min(len(all), maxAttempts)] {
		body, err := v.ask(ctx, a, path, query)
		var refused *RefusedError
		if err == nil || errors.As(err, &refused) {
			return body, a, err
		}
		v.warn(a, err)
		failed = cmp.Or(failed, fmt.Errorf("no agent answers; that of node %s: %w", a.Node, err))
		if ctx.Err() != nil {
			break
		}
	}
	return nil, Agent{}, failed
}

func readyFirst(all []Agent) []Agent {
	isReady := func(a Agent) int { return map[bool]int{true: 0, false: 1}[a.Ready] }
	return slices.SortedStableFunc(slices.Values(all), func(a, b Agent) int { return cmp.Compare(isReady(a), isReady(b)) })
}

// getRows returns the rows of any agent.
func (v *View) getRows(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	if v.Namespace != "" {
		query = with(query, "only", v.Namespace) // an earlier agent sends all rows
	}
	body, _, err := v.askAny(ctx, all, path, query)
	if err != nil || v.Namespace == "" {
		return body, err
	}
	rows, err := v.filter(path, body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(rows)
}

// merge returns the rows of all agents.
func (v *View) merge(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	if path == "/decisions" && v.Namespace != "" {
		query = with(query, "namespace", v.Namespace)
	}
	merged := []json.RawMessage{}
	bodies, err := v.askAll(ctx, all, path, query)
	if err != nil {
		return nil, err
	}
	for i, body := range bodies {
		if body == nil {
			continue
		}
		if path == "/status" {
			body = slices.Concat([]byte("["), body, []byte("]"))
		}
		rows, err := v.filter(path, body)
		if err != nil {
			v.warn(all[i], err)
			continue
		}
		for _, row := range rows {
			merged = append(merged, withAgent(row, all[i].Node))
		}
	}
	if path == "/decisions" {
		if merged, err = lastDecisions(merged, query.Get("last")); err != nil {
			return nil, err
		}
	}
	return json.Marshal(merged)
}

// askAll asks all agents at the same time. The answer of an agent that failed is nil. If all failed, askAll
// returns an error. Agents on lost nodes are given up once another one has answered.
func (v *View) askAll(ctx context.Context, all []Agent, path string, query url.Values) ([][]byte, error) {
	bodies, errs := make([][]byte, len(all)), make([]error, len(all))
	lost := newLostNodes(ctx, v)
	var asking sync.WaitGroup
	running := make(chan struct{}, maxRequests)
	for i, a := range all {
		running <- struct{}{}
		asking.Go(func() {
			defer func() { <-running }()
			ctx, done := lost.giveUp(ctx, a.Node)
			defer done()
			if bodies[i], errs[i] = v.ask(ctx, a, path, query); errs[i] == nil {
				lost.learnFrom(a)
			} else if errors.Is(context.Cause(ctx), errLostNode) {
				errs[i] = errLostNode
			}
		})
	}
	asking.Wait()
	lost.stop()
	var failed error
	answers := 0
	for i, err := range errs {
		var refused *RefusedError
		switch {
		case err == nil:
			answers++
		case errors.As(err, &refused):
			failed = cmp.Or(failed, err)
		default:
			v.warn(all[i], err)
			failed = cmp.Or(failed, fmt.Errorf("no agent answers; that of node %s: %w", all[i].Node, err))
		}
	}
	if answers > 0 {
		failed = nil
	}
	return bodies, failed
}

// explain returns the answer of the agent that knows most. An agent says if that is the one of another node.
func (v *View) explain(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	if v.Namespace != "" {
		query = with(query, "only", v.Namespace)
	}
	body, from, err := v.askAny(ctx, all, path, query)
	if err != nil {
		return nil, err
	}
	answer, err := parseExplanation(body)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(a Agent) bool { return a.Node == answer.OtherNode && a.Node != from.Node }); i >= 0 {
		if better, err := v.ask(ctx, all[i], path, query); err != nil {
			v.warn(all[i], err)
		} else if answer, err = parseExplanation(better); err != nil {
			return nil, err
		} else {
			body, from = better, all[i]
		}
	}
	if v.Namespace != "" && answer.Namespace != v.Namespace {
		return nil, fmt.Errorf("the agent of node %s is of an earlier release, which cannot answer for namespace %s alone; upgrade it", from.Node, v.Namespace)
	}
	return body, nil
}

// explanation has the fields of an answer that a view looks at.
type explanation struct {
	Namespace string
	OtherNode string `json:"other_node"`
}

func parseExplanation(body []byte) (e explanation, err error) {
	if err := json.Unmarshal(body, &e); err != nil {
		return e, errAnswer(err)
	}
	return e, nil
}

// waited is the answer to /wait.
type waited struct {
	Done   bool   `json:"done"`
	Failed bool   `json:"failed"`
	Reason string `json:"reason"`
}

// wait returns the answer of the first agent for which the service has failed, else of the first that waits.
func (v *View) wait(ctx context.Context, all []Agent, path string, query url.Values) ([]byte, error) {
	bodies, err := v.askAll(ctx, all, path, query)
	if err != nil {
		return nil, err
	}
	result := waited{Done: true}
	for i, body := range bodies {
		w := waited{Reason: "the agent does not answer"}
		if body != nil {
			if err := json.Unmarshal(body, &w); err != nil {
				return nil, errAnswer(err)
			}
		}
		if !w.Done && result.Done || w.Failed && !result.Failed {
			result = w
			result.Reason = fmt.Sprintf("node %s: %s", all[i].Node, w.Reason)
		}
	}
	return json.Marshal(result)
}

func errAnswer(err error) error {
	return fmt.Errorf("the agent's answer is not understood (another version?): %w", err)
}

// with returns a copy of the query with one more value.
func with(query url.Values, name, value string) url.Values {
	q := url.Values{name: {value}}
	for k, values := range query {
		if k != name {
			q[k] = values
		}
	}
	return q
}

// withAgent adds the node of the agent to a row.
func withAgent(row json.RawMessage, node string) json.RawMessage {
	name, err := json.Marshal(node)
	if err != nil || len(row) < 2 || row[0] != '{' {
		return row
	}
	rest := row[1:]
	if strings.TrimSpace(string(rest)) != "}" {
		name = append(name, ',')
	}
	return slices.Concat([]byte(`{"agent":`), name, rest)
}

// lastDecisions sorts the decisions of all agents by time, and returns the last of them; an empty number
// stands for all.
func lastDecisions(rows []json.RawMessage, last string) ([]json.RawMessage, error) {
	type decision struct {
		At  time.Time
		row json.RawMessage
	}
	all := make([]decision, len(rows))
	for i, row := range rows {
		if err := json.Unmarshal(row, &all[i]); err != nil {
			return nil, errAnswer(err)
		}
		all[i].row = row
	}
	slices.SortStableFunc(all, func(a, b decision) int { return a.At.Compare(b.At) })
	if n, err := strconv.Atoi(last); err == nil && n > 0 && n < len(all) {
		all = all[len(all)-n:]
	}
	rows = rows[:0]
	for _, d := range all {
		rows = append(rows, d.row)
	}
	return rows, nil
}
