package kube

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestMisspeltTargetKindsAreReported(t *testing.T) {
	for kind, meant := range map[string]string{
		"DEPLOYMENT": "Deployment", "Deployments": "Deployment", "Deploymnet": "Deployment", "Statefulset": "StatefulSet",
		"Cronjob": "CronJob", "NAMESPACE": "Namespace", "Pods": "Pod", "JOB": "Job",
		"Deployment": "", "CloneSet": "", "XJob": "",
	} {
		var log strings.Builder
		store := NewStore(nodecache.New(nodecache.Options{}), slog.New(slog.NewTextHandler(&log, nil)))
		for range 2 {
			store.updatePolicies(nil, authz.New("shop", "p", authz.ModeEnforce, authz.Target{Kind: kind, Name: "cart"}))
		}
		state := describePolicies(store.Policies())
		if meant == "" {
			if log.Len() > 0 || state.Reason != "" {
				t.Errorf("%s: got log %q and state %+v, want no warning", kind, &log, state)
			}
			continue
		}
		want := "did you mean " + meant + "?"
		if strings.Count(log.String(), want) != 1 || !strings.Contains(state.Message, want) || state.Reason != health.Degraded {
			t.Errorf("%s: got log %q and state %+v, want %q once in each", kind, &log, state, want)
		}
	}
}
