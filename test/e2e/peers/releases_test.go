//go:build integration

package peers_test

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// laterAgent simulates an agent of a later release. It sends a port state that this release does not know.
type laterAgent struct {
	peerv1.UnimplementedPeerServiceServer
	plain, new *peerv1.Record
}

func (l *laterAgent) Sync(st grpc.BidiStreamingServer[peerv1.SyncRequest, peerv1.SyncResponse]) error {
	if _, err := st.Recv(); err != nil {
		return err
	}
	resp := &peerv1.SyncResponse{Records: []*peerv1.Record{l.new, l.plain}, Complete: true}
	if err := st.Send(resp); err != nil {
		return err
	}
	<-st.Context().Done()
	return nil
}

func (l *laterAgent) Fetch(_ context.Context, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
	resp := &peerv1.FetchResponse{}
	for _, o := range req.GetOwners() {
		resp.Results = append(resp.Results, &peerv1.FetchResult{Owner: o, Verdict: peerv1.Verdict_VERDICT_NOT_MINE})
	}
	return resp, nil
}

// startLaterAgent starts a laterAgent on a node, with a record for each of two owners there.
// The record of the second owner has the unknown port state.
func (f *fleet) startLaterAgent(node string, plain, new nodecache.OwnerKey, port int, plainService, newService string) {
	f.T.Helper()
	id, err := peer.NewIdentity(node)
	if err != nil {
		f.T.Fatal(err)
	}
	key := id.Certificate().PrivateKey.(ed25519.PrivateKey)
	record := func(owner nodecache.OwnerKey, state, service string) *peerv1.Record {
		now := time.Now().UnixMilli()
		raw, err := proto.Marshal(&peerv1.Statement{
			Owner: &peerv1.OwnerKey{Uid: owner.UID, Revision: owner.Revision}, Node: node, CollectedMs: now, SignedMs: now,
			Ports: []*peerv1.Port{{Port: uint32(port), State: state, Services: []*peerv1.Service{{Name: service, Undescribed: true}}}},
		})
		if err != nil {
			f.T.Fatal(err)
		}
		return &peerv1.Record{
			Statement: raw, PublicKey: key.Public().(ed25519.PublicKey),
			Signature: ed25519.Sign(key, append([]byte("fingerpost.peer.v1.Statement\x00"), raw...)),
		}
	}
	l, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		f.T.Fatal(err)
	}
	s := grpc.NewServer(grpc.WaitForHandlers(true), grpc.Creds(credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{*id.Certificate()}, ClientAuth: tls.RequireAnyClientCert,
	})))
	peerv1.RegisterPeerServiceServer(s, &laterAgent{plain: record(plain, "grpc", plainService), new: record(new, "connect-rpc", newService)})
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(l) })
	f.T.Cleanup(func() { s.Stop(); serving.Wait() })

	at := l.Addr().(*net.TCPAddr)
	pod := f.CreatePod(f.T, podtest.New("fingerpost", "fingerpost-", podtest.OnNode(node), podtest.HostNetwork,
		podtest.Annotation(kube.PeerAnnotation, kube.FormatPeer(uint16(at.Port), "sha256:"+id.Fingerprint().String()))))
	f.SetReady(f.T, pod, true, at.IP.String())
}

// waitOwner waits until the agent has the owner of the pod with this knowledge and origin, and
// returns the owner's key.
func (a *nodeAgent) waitOwner(pod *corev1.Pod, knowledge, origin string) nodecache.OwnerKey {
	a.T.Helper()
	var key nodecache.OwnerKey
	rig.Eventually(a.T, testbed.Timeout, func() error {
		for _, o := range a.Owners() {
			if slices.Contains(o.Pods, pod.Namespace+"/"+pod.Name) && o.Knowledge == knowledge && o.Origin == origin {
				var err error
				key, err = nodecache.ParseOwnerKey(o.Key)
				return err
			}
		}
		return fmt.Errorf("the owner of %s is not %s by %q: %+v", pod.Name, knowledge, origin, a.Owners())
	})
	return key
}

// An agent of a later release with an unknown port state disrupts neither this release nor the latest one.
func TestUnknownPortStateDisruptsNoAgentDuringARollout(t *testing.T) {
	latest := harness.Release(t, tools.LatestRelease)
	f := newFleet(t)
	f.serve("old", "shop.Old", false, "node-1")
	f.serve("new", "shop.New", false, "node-2")
	f.serve("both", "shop.Both", false, "node-1", "node-2")
	old, now := f.startAgentProgram(latest, "node-1"), f.startAgent("node-2")
	f.waitAgreed()
	f.checkCollects(1)

	plain, odd := f.serve("plain", "shop.Plain", false, "node-3"), f.serve("odd", "shop.Odd", false, "node-3")
	delete(f.owners, "shop.Odd") // no agent lists a service with an unknown port state
	pod := odd.pods["node-3"]
	port := int(plain.pods["node-3"].Spec.Containers[0].Ports[0].ContainerPort)
	f.startLaterAgent("node-3", now.waitOwner(plain.pods["node-3"], "unknown", ""), now.waitOwner(pod, "unknown", ""), port, "shop.Plain", "shop.Odd")
	now.waitOwner(pod, "none", "peer")

	// Both agents still get the results of later collects, and neither works alone.
	f.serve("late-old", "shop.LateOld", false, "node-1")
	f.serve("late-new", "shop.LateNew", false, "node-2")
	f.waitAgreed()
	old.waitOwner(pod, "none", "peer")
	for _, a := range []*nodeAgent{old, now} {
		for _, p := range a.peers() {
			if p.State == "backoff" || p.LastError != "" {
				t.Errorf("the agent of %s has a failing peer %+v", a.pod.Spec.NodeName, p)
			}
		}
	}
}

func TestAgentsOfTheLatestReleaseAndOfThisOneShareAllResults(t *testing.T) {
	latest := harness.Release(t, tools.LatestRelease)
	f := newFleet(t)
	f.serve("old", "shop.Old", false, "node-1")
	f.serve("new", "shop.New", false, "node-2")
	f.serve("both", "shop.Both", false, "node-1", "node-2")
	f.startAgentProgram(latest, "node-1")
	f.startAgent("node-2")
	f.waitAgreed()
	f.checkCollects(1)
}

// An upgrade and a downgrade keep what was collected: each release reads the checkpoint of the
// other.
func TestCheckpointGoesFromOneReleaseToTheOtherAndBack(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	programs := []string{release, testbed.Program, release, testbed.Program}
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	ServeLargeDescriptors(w, "large", 10, 1e6)
	w.Write()
	state := t.TempDir()
	for n, program := range programs {
		args := s.AgentArgs("--source", w.Source(), "--state-dir", state)
		a := s.StartAgentCommand(t, exec.Command(program, args...)).WaitReady()
		rig.Eventually(t, testbed.Timeout, func() error {
			owners := a.Owners()
			for _, o := range owners {
				if want := map[string]int{"prod": 1, "large": 10}[o.Namespace]; len(o.Services) != want || n > 0 && o.Origin != "checkpoint" {
					return fmt.Errorf("start %d: %+v", n, o)
				}
			}
			if len(owners) != 2 {
				return fmt.Errorf("start %d: %d owners", n, len(owners))
			}
			return nil
		})
		a.Stop()
	}
}
