package resources_test

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestListenersUseTheStatsLoggerOnlyWhereItIsTested(t *testing.T) {
	const stats, log = "envoy.access_loggers.stats", callstats.CounterLogName
	compiler := newWorld(t).c
	redirected, err := compiler.RedirectListeners(1)
	if err != nil {
		t.Fatal(err)
	}
	shared := slices.Concat(compiler.Initial().Set, redirected)
	for _, c := range []struct {
		minor             uint32
		without           string
		outbound, inbound string // the logger; inbound is empty for a sidecar without mTLS
	}{
		{40, "", stats, stats},
		{40, stats, log, log},
		{41, "", log, log},
		{37, "", log, ""},
		{36, "", "", ""},
	} {
		node := envoyNode(c.minor, c.without)
		for key, value := range map[string]string{
			resources.MetaCallStats: resources.CallStatsEnvoys,
			resources.MetaRedirect:  "true",
			resources.MetaStats:     "calls",
		} {
			node.Metadata.Fields[key] = structpb.NewStringValue(value)
		}
		if c.inbound != "" {
			node.Metadata.Fields[resources.MetaTLS] = structpb.NewStringValue("uid")
		}
		client, err := resources.ParseClient(node)
		if err != nil {
			t.Fatal(err)
		}
		check := func(all []*xds.Resource, want string) {
			for _, logger := range []string{stats, log} {
				got := slices.ContainsFunc(all, func(r *xds.Resource) bool {
					return slices.Contains(client.Scopes(), r.Scope) && bytes.Contains(r.Body.GetValue(), []byte(logger))
				})
				if got != (logger == want) {
					t.Errorf("%+v: uses %s: %t, want only %q", c, logger, got, want)
				}
			}
		}
		check(shared, c.outbound)
		if ok, why := client.ReportsCalls(); ok != (c.outbound != "") {
			t.Errorf("%+v: ReportsCalls() = %t, %q", c, ok, why)
		}
		if c.inbound == "" {
			continue
		}
		sidecar := resources.SidecarTLS{
			Pod: pod("10.0.0.1", nodecache.Serving), CounterLog: client.CounterLog,
		}
		own, err := sidecar.Resources(xds.Shared)
		if err != nil {
			t.Fatal(err)
		}
		check(own, c.inbound)
	}
}
