package supportbundle

import (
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

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// reportingController is that of the agents' Events.
const reportingController = "fingerpost.dev/agent"

const (
	agentContainer      = "agent"
	controllerContainer = "controller"
	controllerPort      = "9645" // of its metrics, in the chart

	// atOnce is the number of pods that are asked at a time.
	atOnce = 6
	// logLines is the number of the last lines of each log.
	logLines = 20000
)

// Options are the options of [Write].
type Options struct {
	Config *rest.Config  // of the API server
	Agents agents.Client // reaches the agents
	// Namespace is that of the agents.
	Namespace string
	// Nodes are the nodes whose agents are asked; empty: all.
	Nodes []string
	// Version is that of this program.
	Version string
	// MaxBytes bounds all files together, before compression.
	MaxBytes int64
	// Progress is called with what is being collected.
	Progress func(string)
}

// Summary says what a bundle has.
type Summary struct {
	Files, Missing, Redacted int
}

// bundle is a bundle that is being written.
type bundle struct {
	Options
	*archive
	api *kubeclient.Client
}

// Write writes a bundle. What cannot be had is in its index, with the reason. It returns an error if the API server
// cannot be reached or out fails.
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
		return Summary{}, fmt.Errorf("API server %s: %w", api.Host(), err)
	}
	b := &bundle{Options: o, archive: newArchive(out, o.MaxBytes), api: api}
	b.addJSON("version.json", map[string]any{"fingerpost": o.Version, "kubernetes": version["gitVersion"], "platform": version["platform"]}, nil)
	b.Progress("the cluster's objects")
	b.addObjects(ctx)
	b.addCheck(ctx)
	b.addPods(ctx)
	if ctx.Err() != nil {
		return Summary{}, errors.New("interrupted")
	}
	return b.close("support bundle of fingerpost " + o.Version + ", Kubernetes " + version["gitVersion"])
}

// addJSON adds a value as indented JSON, or the reason why it is missing.
func (b *bundle) addJSON(name string, v any, err error) {
	var text []byte
	if err == nil {
		text, err = json.MarshalIndent(v, "", " ")
	}
	if err != nil {
		b.lacks(name, err.Error())
		return
	}
	b.add(name, text)
}

// list reads all objects of a list.
func list[T any](ctx context.Context, b *bundle, path string) ([]T, error) {
	var all []T
	err := kubeclient.Each(ctx, b.api, path, "", func(v *T) { all = append(all, *v) })
	return all, err
}

// addObjects adds nodes, the workloads of Fingerpost and Events.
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
	// Agents write Events about the objects of users as well.
	var reported struct{ Items []event }
	err = b.api.Send(ctx, http.MethodGet, "/api/v1/events", url.Values{"fieldSelector": {"reportingComponent=" + reportingController}, "limit": {"2000"}}, nil, &reported)
	b.addJSON("events-of-the-agents.json", reported.Items, err)
}

// addCheck adds what fingerpost check says.
func (b *bundle) addCheck(ctx context.Context) {
	b.Progress("what fingerpost check says")
	var r preflight.Report
	err := preflight.Cluster(ctx, &r, b.Config, b.Namespace)
	b.addJSON("check.json", r, err)
}

// addPods adds the pods of Fingerpost, with their logs and the state of the agents.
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
	group.SetLimit(atOnce)
	for _, p := range pods {
		group.Go(func() error {
			if ctx.Err() != nil {
				return nil // Write returns that error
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
			b.Progress(fmt.Sprintf("%d of %s", done.Add(1), format.Plural(len(pods), "pod")))
			return nil
		})
	}
	_ = group.Wait() // no function returns an error
}

// reachable returns the agents by the names of their pods.
func (b *bundle) reachable(ctx context.Context) map[string]agents.Agent {
	all := map[string]agents.Agent{}
	found, err := b.Agents.Agents(ctx)
	if err != nil {
		b.lacks("agents/*/*.json", err.Error())
	}
	for _, a := range found {
		all[a.Pod] = a
	}
	return all
}

// addState adds the answers of an agent's admin API.
func (b *bundle) addState(ctx context.Context, dir string, a agents.Agent) {
	for _, e := range adminapi.All() {
		if e.BundleFile == "" {
			continue
		}
		name := dir + a.Pod + "/" + e.BundleFile
		text, err := b.Agents.Get(ctx, a, e.Path, nil)
		if err != nil {
			b.lacks(name, err.Error())
			continue
		}
		b.add(name, text)
	}
}

// addControllerMetrics adds the metrics of a controller, which the API server fetches.
func (b *bundle) addControllerMetrics(ctx context.Context, dir string, p pod) {
	name := dir + p.Metadata.Name + "/metrics.txt"
	var text []byte
	path := "/api/v1/namespaces/" + url.PathEscape(b.Namespace) + "/pods/" + p.Metadata.Name + ":" + controllerPort + "/proxy/metrics"
	if err := b.api.Send(ctx, http.MethodGet, path, nil, nil, &text); err != nil {
		b.lacks(name, err.Error())
		return
	}
	b.add(name, text)
}

// addLogs adds the logs of the containers of a pod, and of those that ran before them.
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
				b.lacks(name+".log", err.Error())
			}
		}
	}
}
