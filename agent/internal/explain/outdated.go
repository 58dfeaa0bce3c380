//go:build linux

package explain

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/text/format"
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
	if client, err := resources.ParseClient(c.Node); err == nil && bootstrapversion.Of(client.Shape).IsOutdated() {
		outdated = append(outdated, fmt.Sprintf("bootstrap version %d, new pods get %d", client.Shape, resources.LatestBootstrapVersion))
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

// envoyVersion returns the version that an Envoy reports, nil if it reports none.
func envoyVersion(node *corev3.Node) []uint32 {
	v := node.GetUserAgentBuildVersion().GetVersion()
	if v == nil {
		return nil
	}
	return []uint32{v.GetMajorNumber(), v.GetMinorNumber(), v.GetPatch()}
}
