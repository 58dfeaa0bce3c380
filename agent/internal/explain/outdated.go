//go:build linux

package explain

import (
	"fmt"
	"iter"
	"regexp"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// imageVersion finds the version in the tag of Envoy's images, such as distroless-v1.40.0.
var imageVersion = regexp.MustCompile(`:[^/]*v(\d+)\.(\d+)\.(\d+)`)

// describeOutdated lists what is older in a sidecar than in newly injected ones, and returns the command that restarts
// its pod. The command is empty if the sidecar is up to date or its workload cannot be restarted.
func (e *Explainer) describeOutdated(c *ads.Client) (outdated []string, restart string) {
	if c.Node.GetUserAgentName() != "envoy" {
		return nil, ""
	}
	if now, injected := envoyVersion(c.Node), imageVersion.FindStringSubmatch(e.SidecarImage); now != nil && injected != nil {
		for i, text := range injected[1:] {
			n, _ := strconv.ParseUint(text, 10, 32) // the regular expression only matches digits
			if now[i] != uint32(n) {
				if now[i] < uint32(n) {
					outdated = append(outdated, fmt.Sprintf("Envoy %d.%d.%d, new pods get %s", now[0], now[1], now[2], strings.Join(injected[1:], ".")))
				}
				break
			}
		}
	}
	if client, err := resources.ParseClient(c.Node); err == nil && client.BootstrapVersion < bootstrapversion.Latest {
		outdated = append(outdated, fmt.Sprintf("%s, new pods get %d", describeVersion(&client), bootstrapversion.Latest))
	}
	if len(c.KeptListeners) > 0 {
		outdated = append(outdated, "keeps its listeners until it restarts: "+strings.Join(c.KeptListeners, ", "))
	}
	if len(outdated) == 0 {
		return nil, ""
	}
	namespace, name, _ := strings.Cut(podOf(c), "/")
	if r := e.Store.Pod(namespace, name); r != nil {
		restart = format.RestartCommand(format.Manager(r.Common), r.Name)
	}
	return outdated, restart
}

func describeVersion(client *resources.Client) string {
	if client.BootstrapVersion == 0 {
		return "a bootstrap without a version"
	}
	return fmt.Sprintf("bootstrap version %d", client.BootstrapVersion)
}

// unsupportedProblem returns the problem of a sidecar whose bootstrap is too old, without a subject. It returns false for
// any other client.
func unsupportedProblem(row *Proxy) (diagnosis.Problem, bool) {
	client, err := resources.ParseClient(row.Node)
	if err != nil || !client.IsUnsupported() {
		return diagnosis.Problem{}, false
	}
	p := diagnosis.SidecarUnsupported.Raise("the sidecar has %s, but the oldest supported version is %d",
		describeVersion(&client), bootstrapversion.Oldest)
	if row.Restart != "" {
		p = p.Advising("run " + row.Restart + "; if the workload's manifest contains the sidecar or its bootstrap, " +
			"first run fingerpost inject or fingerpost bootstrap again")
	}
	return p, true
}

// UnsupportedSidecars yields the pods of this node whose sidecars have a bootstrap that is too old, with their problems.
func (e *Explainer) UnsupportedSidecars() iter.Seq2[*nodecache.Pod, diagnosis.Problem] {
	return func(yield func(*nodecache.Pod, diagnosis.Problem) bool) {
		var rows []Proxy
		for _, c := range e.Server.Clients() {
			rows = append(rows, Proxy{Client: c})
		}
		for i, subject := range subjectsOf(rows) {
			_, rows[i].Restart = e.describeOutdated(&rows[i].Client)
			p, isUnsupported := unsupportedProblem(&rows[i])
			pod := e.Store.Pod(subject.Namespace, subject.Pod)
			if isUnsupported && pod != nil && pod.Node == e.Node && !yield(&pod.Pod, p) {
				return
			}
		}
	}
}

// envoyVersion returns the version that an Envoy reports, nil if it reports none.
func envoyVersion(node *corev3.Node) []uint32 {
	v := node.GetUserAgentBuildVersion().GetVersion()
	if v == nil {
		return nil
	}
	return []uint32{v.GetMajorNumber(), v.GetMinorNumber(), v.GetPatch()}
}
