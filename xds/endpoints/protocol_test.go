package endpoints

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

// portCase describes port 9000 of a pod in the second revision of a workload.
type portCase struct {
	container, service, appProtocol string // the container port's name, and the Service port's name and appProtocol
	earlier, state                  nodecache.PortState
	isHung                          bool
	edit                            func(*nodecache.Pod)
	publishesNotReady               bool
}

func (tc portCase) build(t *testing.T) (*nodecache.Owner, nodecache.PodView) {
	d := nodecache.New(nodecache.Options{})
	d.UpsertService(&nodecache.KubeService{
		UID: "s", Namespace: "prod", Name: "s", Selects: true, NotReady: tc.publishesNotReady,
		Ports: []nodecache.ServicePort{{Name: tc.service, AppProtocol: tc.appProtocol, Port: 80}},
	})
	slice := &nodecache.EndpointSlice{
		UID: "e", Namespace: "prod", Name: "e", Service: "s",
		Ports: []nodecache.EndpointPort{{Name: tc.service, Port: 9000}},
	}
	for _, uid := range []string{"0", "1"} {
		slice.Endpoints = append(slice.Endpoints, nodecache.Endpoint{Pod: uid, Ready: true, Serving: true})
	}
	d.UpsertSlice(slice)
	for i, state := range []nodecache.PortState{tc.earlier, tc.state} {
		uid := fmt.Sprint(i)
		p := &nodecache.Pod{
			UID: uid, Name: uid, State: nodecache.Serving, Created: time.Unix(int64(1+i), 0),
			Addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + i)}),
			Common: &nodecache.Common{
				Namespace: "prod", Owner: nodecache.OwnerKey{UID: uid},
				Workload: nodecache.Workload{Namespace: "prod", Kind: "ReplicaSet", Name: "w"},
			},
		}
		if nodecache.IsGRPCPortName(tc.container) {
			p.Hints = []nodecache.GRPCPort{{Port: 9000, Why: nodecache.WhyPortName}}
		} else if nodecache.SuggestsGRPC(tc.container) {
			p.Suggested = []uint16{9000}
		}
		if i == 1 && tc.edit != nil {
			tc.edit(p)
		}
		var err error
		if r := d.UpsertPod(p); state == nodecache.PortSilent {
			err = d.FailWith(r, nodecache.Failure{Hung: tc.isHung, Silent: nodecache.NewPortSet(9000)})
		} else if state != "" {
			err = d.Commit(r, &nodecache.Info{Ports: []nodecache.PortInfo{{Port: 9000, State: state}}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	pod, _ := d.AnyPodView("1")
	return d.Owner(pod.Owner), pod
}

func TestResponseOverridesAppProtocolWhichOverridesTheName(t *testing.T) {
	const (
		grpc, tls     = nodecache.PortNoReflection, nodecache.PortTLS
		other, silent = nodecache.PortNotGRPC, nodecache.PortSilent
	)
	unready := func(p *nodecache.Pod) { p.State, p.Reason = nodecache.Absent, nodecache.ReasonNotReady }
	optOut := func(p *nodecache.Pod) { p.CollectOff = true }
	exclude := func(p *nodecache.Pod) { p.ExcludedPorts = []uint16{9000} }
	annotate := func(p *nodecache.Pod) {
		p.Hints = []nodecache.GRPCPort{{Port: 9000, Why: nodecache.WhyAnnotation, Plaintext: true}}
	}
	for i, tc := range []struct {
		portCase
		want      protocol
		isQueried bool
	}{
		{portCase{service: "grpc"}, plaintextGRPC, true},
		{portCase{container: "grpc-api"}, plaintextGRPC, true},
		{portCase{service: "grpc", appProtocol: "http2"}, plaintextGRPC, true},
		{portCase{service: "grpc", appProtocol: "GRPC"}, plaintextGRPC, true},
		{portCase{service: "https", appProtocol: "grpc"}, plaintextGRPC, true},
		{portCase{service: "api", appProtocol: "tcp"}, unknownProtocol, false},
		{portCase{service: "rpc"}, unknownProtocol, false},

		{portCase{service: "swfs-master-grpc"}, likelyGRPC, true},
		{portCase{container: "tcp-grpc-api"}, likelyGRPC, true},
		{portCase{service: "jaeger-grpc", state: grpc}, plaintextGRPC, true},
		{portCase{service: "jaeger-grpc", state: other}, otherProtocol, true},
		{portCase{service: "jaeger-grpc", edit: optOut}, unknownProtocol, false},
		{portCase{service: "jaeger-grpc", edit: exclude}, unknownProtocol, false},
		{portCase{service: "grpc", edit: exclude}, plaintextGRPC, true},

		{portCase{service: "grpc-membership", appProtocol: "tcp"}, unknownProtocol, true},
		{portCase{service: "grpc-membership", appProtocol: "tcp", state: silent}, unknownProtocol, true},
		{portCase{service: "grpc-rpc", appProtocol: "tcp", state: grpc}, plaintextGRPC, true},
		{portCase{container: "grpc", service: "api", appProtocol: "tls"}, unknownProtocol, true},
		{portCase{service: "api-grpc", appProtocol: "https"}, unknownProtocol, true},
		{portCase{service: "grpc", appProtocol: "tcp", edit: annotate}, plaintextGRPC, true},

		{portCase{service: "grpc", edit: unready}, plaintextGRPC, false},
		{portCase{service: "grpc", edit: unready, publishesNotReady: true}, plaintextGRPC, false},
		{portCase{service: "grpc", edit: optOut}, unknownProtocol, false},

		{portCase{service: "grpc", state: silent}, likelyGRPC, true},
		{portCase{service: "grpc", state: silent, isHung: true}, likelyGRPC, true},
		{portCase{edit: annotate, state: silent}, plaintextGRPC, true},
		{portCase{service: "grpc", earlier: grpc, state: silent, isHung: true}, plaintextGRPC, true},
		{portCase{service: "grpc", earlier: grpc, state: silent}, likelyGRPC, true},

		{portCase{service: "grpc", earlier: tls}, tlsProtocol, true},
		{portCase{service: "grpc", earlier: tls, edit: unready}, tlsProtocol, false},
		{portCase{service: "grpc", earlier: tls, state: grpc}, plaintextGRPC, true},
		{portCase{service: "grpc", earlier: other}, otherProtocol, true},
		{portCase{service: "grpc", earlier: silent}, likelyGRPC, true},
		{portCase{service: "grpc-rpc", appProtocol: "tcp", earlier: grpc}, plaintextGRPC, true},
		{portCase{service: "grpc", earlier: grpc, edit: optOut}, unknownProtocol, false},
	} {
		o, pod := tc.build(t)
		got, isQueried := protocolOf(o, pod, 9000), pod.WhyNotCollectable("") == ""
		if got != tc.want || isQueried != tc.isQueried {
			t.Errorf("row %d, %+v: protocol %d, queried %v", i, tc, got, isQueried)
		}
	}
}

func TestCallsDoNotWaitForTentativePorts(t *testing.T) {
	for _, tc := range []portCase{
		{service: "api-grpc"},
		{service: "api-grpc", state: nodecache.PortNoReflection},
		{container: "grpc", appProtocol: "tcp"},
	} {
		o, _ := tc.build(t)
		if why := o.WhyUnknown("a.B"); why != "" || !o.Knowledge.IsFinal() || isUncollected(o) {
			t.Errorf("%+v: the owner is %s, and may serve more because %q", tc, o.Knowledge, why)
		}
	}
}
