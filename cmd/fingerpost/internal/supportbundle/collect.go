package supportbundle

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// reportingController identifies the Events that agents write.
const reportingController = "fingerpost.dev/agent"

const (
	agentContainer      = "agent"
	controllerContainer = "controller"
	controllerPort      = "9645" // metrics port, as set by the chart

	// concurrency is the number of pods that are queried in parallel.
	concurrency = 6
	// logLines is the maximum number of lines collected from the end of each log.
	logLines = 20000
)

// Options configures [Write].
type Options struct {
	Config  *rest.Config  // API server configuration
	Agents  agents.Client // client for the agents' admin API
	Timeout time.Duration // for a request to an agent; 0 selects the default
	// Namespace is the agents' namespace.
	Namespace string
	// Nodes limits collection to these nodes. If it is empty, all nodes are included.
	Nodes []string
	// Version is the version of the CLI.
	Version string
	// MaxBytes is the maximum total size of the files before compression.
	MaxBytes int64
	// Progress, if set, receives progress messages.
	Progress func(string)
}

// Summary counts a bundle's files, missing files and redactions.
type Summary struct {
	Files, Missing, Redacted int
}

// bundle is a bundle that is being written.
type bundle struct {
	Options
	*archive
	api *kubeclient.Client
}

// Write writes a support bundle to out. Files that cannot be collected are listed in the index with the reason. It
// returns an error if the API server is unreachable, writing fails or ctx is canceled.
func Write(ctx context.Context, out io.Writer, o Options) (Summary, error) {
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	api, err := kubeclient.New(o.Config)
	if err != nil {
		return Summary{}, err
	}
	defer api.Close()
	var version map[string]string
	if err := api.Get(ctx, "/version", &version); err != nil {
		return Summary{}, fmt.Errorf("failed to reach the API server at %s: %w", api.Host(), err)
	}
	b := &bundle{Options: o, archive: newArchive(out, o.MaxBytes), api: api}
	b.addJSON("version.json", map[string]any{"fingerpost": o.Version, "kubernetes": version["gitVersion"], "platform": version["platform"]}, nil)
	b.Progress("collecting cluster objects")
	b.addObjects(ctx)
	b.addCheck(ctx)
	b.addPods(ctx)
	if ctx.Err() != nil {
		return Summary{}, errors.New("interrupted")
	}
	return b.close("support bundle of fingerpost " + o.Version + ", Kubernetes " + version["gitVersion"])
}

// addJSON adds v as indented JSON, or records the file as missing if err is not nil.
func (b *bundle) addJSON(name string, v any, err error) {
	var text []byte
	if err == nil {
		text, err = json.MarshalIndent(v, "", " ")
	}
	if err != nil {
		b.addMissing(name, err.Error())
		return
	}
	b.add(name, text)
}

// list returns all objects at an API path.
func list[T any](ctx context.Context, b *bundle, path string) ([]T, error) {
	var all []T
	err := kubeclient.Each(ctx, b.api, path, "", func(v *T) { all = append(all, *v) })
	return all, err
}

// addObjects adds the nodes, Fingerpost's workloads and Events.
func (b *bundle) addObjects(ctx context.Context) {
	nodes, err := list[node](ctx, b, "/api/v1/nodes")
	b.addJSON("nodes.json", nodes, err)
	inAgents := "/namespaces/" + url.PathEscape(b.Namespace) + "/"
	for file, path := range map[string]string{"daemonset.json": "daemonsets/fingerpost", "controller.json": "deployments/" + protocol.ControllerName} {
		var w workload
		err := b.api.Get(ctx, "/apis/apps/v1"+inAgents+path, &w)
		w.Spec.Template.Spec.withoutValues()
		b.addJSON(file, w, err)
	}
	events, err := list[event](ctx, b, "/api/v1"+inAgents+"events")
	b.addJSON("events.json", events, err)
	// Agents also write Events for objects in users' namespaces.
	var reported struct{ Items []event }
	err = b.api.Send(ctx, http.MethodGet, "/api/v1/events", url.Values{"fieldSelector": {"reportingComponent=" + reportingController}, "limit": {"2000"}}, nil, &reported)
	b.addJSON("events-of-the-agents.json", reported.Items, err)
}

// addCheck adds the cluster findings of "fingerpost check".
func (b *bundle) addCheck(ctx context.Context) {
	b.Progress("running fingerpost check")
	var r preflight.Report
	err := preflight.Cluster(ctx, &r, b.Config, b.Namespace)
	b.addJSON("check.json", r, err)
}

// addPods adds Fingerpost's pods, their logs and the agents' state.
func (b *bundle) addPods(ctx context.Context) {
	pods, err := list[pod](ctx, b, "/api/v1/namespaces/"+url.PathEscape(b.Namespace)+"/pods")
	pods = slices.DeleteFunc(pods, func(p pod) bool {
		return !slices.ContainsFunc(p.Spec.Containers, func(c container) bool { return isOwn(c.Name) })
	})
	for i := range pods {
		pods[i].Spec.withoutValues()
	}
	b.addJSON("pods.json", pods, err)
	if len(b.Nodes) > 0 {
		pods = slices.DeleteFunc(pods, func(p pod) bool { return !slices.Contains(b.Nodes, p.Spec.NodeName) })
	}
	reachable := b.reachable(ctx)
	var done atomic.Int64
	var group errgroup.Group
	group.SetLimit(concurrency)
	for _, p := range pods {
		group.Go(func() error {
			if ctx.Err() != nil {
				return nil // Write reports the cancellation
			}
			kind := "agents/" + p.Spec.NodeName + "/"
			if slices.ContainsFunc(p.Spec.Containers, func(c container) bool { return c.Name == controllerContainer }) {
				kind = "controller/"
				b.addControllerMetrics(ctx, kind, p)
			}
			b.addLogs(ctx, kind, p)
			if a, ok := reachable[p.Metadata.Name]; ok {
				b.addState(ctx, kind, a)
			}
			b.Progress(fmt.Sprintf("collected %d of %s", done.Add(1), format.Plural(len(pods), "pod")))
			return nil
		})
	}
	_ = group.Wait() // the functions always return nil
}

// reachable returns the running agents, keyed by pod name.
func (b *bundle) reachable(ctx context.Context) map[string]agents.Agent {
	all := map[string]agents.Agent{}
	found, err := b.Agents.Agents(ctx)
	if err != nil {
		b.addMissing("agents/*/*.json", err.Error())
	}
	for _, a := range found {
		if a.Down != "" {
			b.addMissing("agents/"+a.Node+"/"+a.Pod+"/*.json", a.Down)
			continue
		}
		all[a.Pod] = a
	}
	return all
}

// stateTimeout bounds a request to an agent. It is generous, because a bundle is often taken of an overloaded agent.
const stateTimeout = 2 * agents.Timeout

// addState adds the responses of an agent's admin API.
func (b *bundle) addState(ctx context.Context, dir string, a agents.Agent) {
	for _, e := range adminapi.All() {
		if e.BundleFile == "" {
			continue
		}
		name := dir + a.Pod + "/" + e.BundleFile
		request, cancel := context.WithTimeout(ctx, cmp.Or(b.Timeout, stateTimeout))
		text, err := b.Agents.Get(request, a, e.Path, nil)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			b.addMissing(name, "the agent did not respond, so its remaining files were skipped")
			return
		}
		if err != nil {
			b.addMissing(name, err.Error())
			continue
		}
		b.add(name, text)
	}
}

// addControllerMetrics adds a controller's metrics, fetched through the API server's pod proxy.
func (b *bundle) addControllerMetrics(ctx context.Context, dir string, p pod) {
	name := dir + p.Metadata.Name + "/metrics.txt"
	var text []byte
	path := "/api/v1/namespaces/" + url.PathEscape(b.Namespace) + "/pods/" + p.Metadata.Name + ":" + controllerPort + "/proxy/metrics"
	if err := b.api.Send(ctx, http.MethodGet, path, nil, nil, &text); err != nil {
		b.addMissing(name, err.Error())
		return
	}
	b.add(name, text)
}

// addLogs adds the current and previous logs of a pod's Fingerpost containers.
func (b *bundle) addLogs(ctx context.Context, dir string, p pod) {
	for _, c := range append(slices.Clone(p.Spec.InitContainers), p.Spec.Containers...) {
		if !isOwn(c.Name) {
			continue
		}
		for _, previous := range []bool{false, true} {
			name := dir + p.Metadata.Name + "/" + c.Name
			if previous {
				name += "-previous"
			}
			var text []byte
			err := b.api.Send(ctx, http.MethodGet, "/api/v1/namespaces/"+url.PathEscape(b.Namespace)+"/pods/"+p.Metadata.Name+"/log", url.Values{
				"container": {c.Name}, "previous": {strconv.FormatBool(previous)}, "tailLines": {strconv.Itoa(logLines)}, "timestamps": {"true"},
			}, nil, &text)
			switch {
			case err == nil:
				b.add(name+".log", text)
			case previous && kubeclient.Code(err) == http.StatusBadRequest:
				// The container has not restarted, so it has no previous log.
			default:
				b.addMissing(name+".log", err.Error())
			}
		}
	}
}
