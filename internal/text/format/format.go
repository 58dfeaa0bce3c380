// Package format has helpers that format values for messages and CLI output.
package format

import (
	"fmt"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Plural returns a count with its noun, such as "1 pod" or "2 pods".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// OneLine returns the text of an error without line breaks.
func OneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// Truncate cuts text to at most limit bytes of whole characters, and appends "…" if it removed anything.
func Truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "…"
}

// Age formats a timestamp together with the time since then.
func Age(t time.Time) string {
	return fmt.Sprintf("%s (%s ago)", t.UTC().Format(time.RFC3339), max(0, time.Since(t)).Round(time.Second))
}

// Reason explains why an owner's services have not been discovered. If the agent collects only from pods on its own
// node, node is that node's name; otherwise it is empty.
func Reason(o *nodecache.Owner, node string) string {
	switch {
	case o.Knowledge == nodecache.Unknown && len(o.Pods) > 0:
		return o.WhyNotCollectable(node)
	case o.Knowledge == nodecache.Failed && !o.NextTry.IsZero():
		return fmt.Sprintf("%s; retrying in %s", o.Reason, max(0, time.Until(o.NextTry)).Round(time.Second))
	}
	return o.Reason
}

// Workload returns the workload of an owner. Both have the form Kind/name. The agent records a Deployment as
// ReplicaSet/NAME, because its ReplicaSets are the owners. A ReplicaSet without a Deployment is its own workload.
// Policies and stored data use this name, in which an Argo Rollout is a Deployment too. [Manager] tells them apart.
func Workload(workload, owner string) string {
	if name, ok := strings.CutPrefix(workload, "ReplicaSet/"); ok && owner != workload {
		return "Deployment/" + name
	}
	return workload
}

// StoredWorkload converts a displayed Kind/name to the form that [Workload] returns.
func StoredWorkload(workload string) string {
	if name, ok := strings.CutPrefix(workload, "Rollout/"); ok {
		return "Deployment/" + name
	}
	return workload
}

// Abbreviate joins a few items, and counts the rest.
func Abbreviate(items []string) string {
	const shown = 4
	if len(items) <= shown {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:shown-1], ", "), len(items)-shown+1)
}

// Resource returns a workload (KIND/NAME) as an argument of kubectl.
func Resource(workload string) string {
	kind, name, _ := strings.Cut(workload, "/")
	if kind == "Rollout" {
		kind += ".argoproj.io"
	}
	return strings.ToLower(kind) + "/" + name
}
