//go:build integration

package proxyless_test

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
)

// This file has all differences from plain round robin that the differential test accepts. Each is a behavior of the
// library that docs/reference/compatibility.md or docs/guides/proxyless-grpc.md describes.

// longPick matches grpc-js's error for a call that got no pod, or got one only when a later update had come.
var longPick = regexp.MustCompile(`Waiting for LB pick|LB pick: \d\d+\.\d+s`)

// refusedWrite is grpc-js's error for a call that it had not sent yet when its connection got a GOAWAY.
const refusedWrite = "Write error: Stream closed with error code NGHTTP2_REFUSED_STREAM"

// exceptionFor returns the name of the exception that allows a failed call, or "".
func exceptionFor(h *history, f result) string {
	waitedInVain := f.Code == codes.DeadlineExceeded && longPick.MatchString(f.Text)
	if waitedInVain && h.mayWaitForRing(f.step) {
		return "a changed ring of grpc-js leaves a call waiting"
	}
	wasRefused := f.Code == codes.Unavailable && f.Text == refusedWrite
	if wasRefused && h.library.name == "grpc-js-oldest" && h.mayMeetGoAway(f.step) {
		return "grpc-js before 1.14.7 does not repeat a call that a GOAWAY refused"
	}
	if f.Code == codes.Unavailable && f.kind != "" && (h.losesEndpoints(f.step) || h.losesEndpoints(f.step-1)) {
		return "the agent does not know the pods that were ready last"
	}
	return ""
}

// losesEndpoints reports whether a client gets an empty assignment in a step. It lasts until the next step's update.
func (h *history) losesEndpoints(step int) bool {
	if step <= 0 {
		return false
	}
	if h.dialsGRPCName {
		return h.settings[step].fault == failingProbes
	}
	return steps[step-1] == agentKilled && h.settings[step].fault != noFault // it may not have saved its pods yet
}

// mayLinger reports whether a client may keep its process running. After an empty assignment, grpc-js starts a timer of 15
// minutes.
func (h *history) mayLinger() bool {
	for step := range h.settings {
		if h.losesEndpoints(step) {
			return strings.HasPrefix(h.library.name, "grpc-js")
		}
	}
	return false
}

// mayMeetGoAway reports whether a pod can stop without a delay while a call of a step begins. A step stops its pods just
// before its first call. The control has a new target by then, so it rarely fails, although plain round robin would.
func (h *history) mayMeetGoAway(step int) bool {
	scalesDown := func(step int) bool {
		return step > 0 && step < len(h.settings) && h.settings[step].pods < h.settings[step-1].pods
	}
	return h.stopsAtOnce && (scalesDown(step) || scalesDown(step+1))
}

// mayWaitForRing reports whether a step can have changed a ring of grpc-js, or its pods.
func (h *history) mayWaitForRing(step int) bool {
	if step == 0 || !strings.HasPrefix(h.library.name, "grpc-js") {
		return false
	}
	before, after := h.settings[step-1], h.settings[step]
	isUpdated := before != after || steps[step-1] != noOutage
	return isUpdated && (before.balancer.usesRing() || after.balancer.usesRing())
}

// mayIgnoreRing reports whether calls may still be even although the Service now has a ring. grpc-java 1.68 keeps its
// previous policy until the new one is connected, and a ring connects only when it gets calls.
func (h *history) mayIgnoreRing() bool {
	hadOtherPolicy := slices.ContainsFunc(h.settings[:], func(s settings) bool { return !s.balancer.usesRing() })
	return h.library.name == "grpc-java-oldest" && hadOtherPolicy && h.settings[len(steps)].balancer.usesRing()
}

// ringHasDeadPod reports whether a pod of a ring stops in a step without an agent. A ring waits for the connection to the
// pod that it has picked (gRFC A42), so its calls succeed only when the agent is back.
func (h *history) ringHasDeadPod(step int) bool {
	before, after := h.settings[step-1], h.settings[step]
	stopsAtOnce := h.stopsAtOnce && !h.hasLeader && after.pods < before.pods && after.revision == before.revision
	return stopsAtOnce && before.balancer.usesRing() && steps[step-1] != noOutage
}
