package endpoints_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

func TestRetriesAndHedgesOfEncryptedCallsHaveNoFallback(t *testing.T) {
	for _, tc := range []struct {
		policy   *nodecache.Policy
		server   nodecache.TLSMode
		fallback bool
	}{
		{nil, nodecache.TLSPermissive, true},
		{&nodecache.Policy{RetryOn: "unavailable"}, nodecache.TLSDisabled, true},
		{&nodecache.Policy{RetryOn: "unavailable"}, nodecache.TLSPermissive, false},
		{&nodecache.Policy{HedgeDelay: time.Second}, nodecache.TLSPermissive, false},
		{&nodecache.Policy{RetryBudget: 20}, nodecache.TLSPermissive, false}, // as with a route's retries
		{&nodecache.Policy{NoRetries: true}, nodecache.TLSPermissive, false},
	} {
		pod := endpoints.At(netip.MustParseAddrPort("10.0.0.1:80"))
		pod.Pod = &nodecache.Pod{UID: "a", Name: "a", TLS: tc.server, Common: &nodecache.Common{}}
		clusterIP := endpoints.At(netip.MustParseAddrPort("10.96.0.1:80"))
		clusterIP.LastResort = true
		cluster := &endpoints.Cluster{Policy: tc.policy, Endpoints: []endpoints.Endpoint{pod, clusterIP}}
		plan := endpoints.Planner{Locality: &endpoints.Locality{}}.Plan(cluster, endpoints.Client{TLS: endpoints.Permissive})
		if got := plan.Groups[len(plan.Groups)-1].IsLast; got != tc.fallback {
			t.Errorf("policy %+v, server %v: fallback %t, want %t", tc.policy, tc.server, got, tc.fallback)
		}
	}
}

func TestTLSCallerChoosesBetweenTLSAndPlaintext(t *testing.T) {
	created := time.Unix(1000, 0)
	endpoint := func(name string, mode nodecache.TLSMode, plaintextPorts ...uint16) endpoints.Endpoint {
		pod := &nodecache.Pod{
			UID: name, Name: name, TLS: mode, Created: created,
			Common: &nodecache.Common{PlaintextPorts: plaintextPorts},
		}
		return endpoints.Endpoint{Host: name, Addr: netip.AddrPortFrom(netip.Addr{}, 80), Pod: pod, State: nodecache.Serving}
	}
	plain, permissive := endpoint("plain", nodecache.TLSDisabled), endpoint("permissive", nodecache.TLSPermissive)
	strict, exempt := endpoint("strict", nodecache.TLSStrict), endpoint("exempt", nodecache.TLSStrict, 80)
	clusterIP, unknownPod := endpoint("ip", nodecache.TLSDisabled), endpoint("unknown", nodecache.TLSDisabled)
	clusterIP.LastResort, clusterIP.Pod.UID, clusterIP.Pod.Name, unknownPod.Pod.Name = true, "", "", ""

	type list = []endpoints.Endpoint
	for _, tc := range []struct {
		name             string
		caller           endpoints.TLSCaller
		uncertifiedSince time.Time
		es               list
		want             string
	}{
		{
			name: "permissive caller uses TLS where it can", caller: endpoints.Permissive,
			es:   list{plain, permissive, clusterIP},
			want: "plain:80 permissive:80(tls) ip:80(fallback)",
		},
		{
			name: "strict caller never uses plaintext", caller: endpoints.Strict,
			es:   list{plain, permissive, exempt, clusterIP},
			want: "permissive:80(tls) exempt:80(tls)",
		},
		{
			name: "uncertified caller uses TLS only where it must", caller: endpoints.Uncertified,
			es:   list{plain, permissive, strict, exempt},
			want: "plain:80 permissive:80 strict:80(tls) exempt:80",
		},
		{
			name: "no fallback that may reach a strict pod", caller: endpoints.Permissive,
			es:   list{plain, strict, clusterIP},
			want: "plain:80 strict:80(tls)",
		},
		{
			name: "pods created during a certificate outage", caller: endpoints.Permissive, uncertifiedSince: created,
			es:   list{permissive, strict},
			want: "permissive:80 strict:80(tls)",
		},
		{
			name: "pods created before a certificate outage", caller: endpoints.Permissive, uncertifiedSince: created.Add(time.Second),
			es:   list{permissive},
			want: "permissive:80(tls)",
		},
		{
			name: "unknown pod beside TLS pods", caller: endpoints.Permissive,
			es:   list{permissive, unknownPod},
			want: "permissive:80(tls) unknown:80(tls)",
		},
		{
			name: "unknown pod during a certificate outage", caller: endpoints.Permissive, uncertifiedSince: created.Add(time.Second),
			es:   list{permissive, unknownPod},
			want: "permissive:80(tls) unknown:80",
		},
		{
			name: "unknown pod beside strict pods", caller: endpoints.Permissive, uncertifiedSince: created,
			es:   list{strict, unknownPod},
			want: "strict:80(tls) unknown:80(tls)",
		},
		{
			name: "strict caller tries an unknown pod", caller: endpoints.Strict,
			es:   list{unknownPod, clusterIP},
			want: "unknown:80(tls)",
		},
		{
			name: "unknown pod beside plaintext pods", caller: endpoints.Permissive,
			es:   list{plain, unknownPod},
			want: "plain:80 unknown:80",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := format(tc.caller.Endpoints(tc.es, tc.uncertifiedSince)); got != tc.want {
				t.Errorf("endpoints %q, want %q", got, tc.want)
			}
		})
	}
}
