package report_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unique"

	"google.golang.org/protobuf/proto"
	pb "google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// wireTest has the server web, whose method shop.Cart/Get the Deployment app calls.
type wireTest struct{ *watcherTest }

// start adds a pod of a revision, an hour after the last one.
func (w wireTest) start(workload, revision string) *nodecache.Pod {
	time.Sleep(time.Hour)
	return w.startNow(workload, revision)
}

func (w wireTest) startNow(workload, revision string) *nodecache.Pod {
	p := pod(revision, "1")
	p.Created, p.OwnerName, p.Workload.Name = time.Now(), "ReplicaSet/"+workload+"-"+revision, workload
	w.dir.UpsertPod(p)
	return p
}

// serve starts a revision of web whose request has a field of the given type.
func (w wireTest) serve(p *nodecache.Pod, kind pb.FieldDescriptorProto_Type) *nodecache.Pod {
	file, err := proto.Marshal(&pb.FileDescriptorProto{
		Name: new("cart.proto"), Package: new("shop"),
		MessageType: []*pb.DescriptorProto{{Name: new("Item"), Field: []*pb.FieldDescriptorProto{{Name: new("id"), Number: new(int32(1)), Type: &kind}}}},
		Service: []*pb.ServiceDescriptorProto{{Name: new("Cart"), Method: []*pb.MethodDescriptorProto{
			{Name: new("Get"), InputType: new(".shop.Item"), OutputType: new(".shop.Item")},
		}}},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	i := info(nodecache.PortServes, "shop.Cart")
	i.Ports[0].Services[0].Methods = []string{"Get"}
	i.Ports[0].Files, i.Ports[0].Hash = []unique.Handle[string]{unique.Make(string(file))}, kind.String()
	w.addCollected(p, i)
	time.Sleep(time.Second)
	return p
}

func (w wireTest) call() {
	w.history.Use(callstats.Party{Namespace: "prod", Workload: "Deployment/app"},
		callstats.Party{Namespace: "prod", Workload: "Deployment/web"}, "shop.Cart/Get", time.Now())
}

// check checks the number of problems for an hour, and the number of Events so far.
func (w wireTest) check(problems, events int) {
	w.t.Helper()
	time.Sleep(5 * time.Second)
	for range 3600 {
		synctest.Wait()
		if got := w.watcher.Problems(); len(got) != problems {
			w.t.Fatalf("got the problems %v, want %d", got, problems)
		}
		time.Sleep(time.Second)
	}
	if got := strings.Count(strings.Join(w.events, "\n"), report.ReasonWireIncompatible); got != events {
		w.t.Errorf("got the Events %q, want %d", w.events, events)
	}
}

func TestIncompatibleRevisions(t *testing.T) {
	const text, number = pb.FieldDescriptorProto_TYPE_STRING, pb.FieldDescriptorProto_TYPE_INT64
	for name, run := range map[string]func(w wireTest, first, caller *nodecache.Pod){
		"until the callers are replaced": func(w wireTest, first, caller *nodecache.Pod) {
			w.call()
			w.serve(w.start("web", "b"), number)
			w.dir.RemovePod(first.UID)
			w.dir.Expire(time.Now().Add(1000 * time.Hour))
			w.check(1, 1)
			w.start("app", "y")
			w.check(1, 1)
			w.dir.RemovePod(caller.UID)
			w.check(0, 1)
		},
		"until a later revision restores the field": func(w wireTest, first, _ *nodecache.Pod) {
			w.call()
			broken := w.serve(w.start("web", "b"), number)
			w.dir.RemovePod(first.UID)
			w.check(1, 1)
			w.serve(w.start("web", "c"), text)
			w.dir.RemovePod(broken.UID)
			w.check(0, 1)
		},
		"with a caller that only the problem may name": func(w wireTest, first, _ *nodecache.Pod) {
			foreign := pod("z", "1")
			foreign.Namespace, foreign.Created, foreign.OwnerName = "bank", time.Now(), "ReplicaSet/teller-z"
			foreign.Workload.Namespace, foreign.Workload.Name = "bank", "teller"
			w.dir.UpsertPod(foreign)
			time.Sleep(time.Second)
			w.history.Use(callstats.Party{Namespace: "bank", Workload: "Deployment/teller"},
				callstats.Party{Namespace: "prod", Workload: "Deployment/web"}, "shop.Cart/Get", time.Now())
			w.serve(w.start("web", "b"), number)
			w.dir.RemovePod(first.UID)
			w.check(1, 1)
			events := strings.Join(w.events, "\n")
			if quote := w.watcher.Problems()[0].Quote; !strings.Contains(quote, "bank/Deployment/teller") || strings.Contains(events, "teller") {
				w.t.Errorf("the problem has %q, and the Events are %q", quote, events)
			}
		},
		"until a rollback": func(w wireTest, first, _ *nodecache.Pod) {
			w.call()
			broken := w.serve(w.start("web", "b"), number)
			w.dir.RemovePod(first.UID)
			w.check(1, 1)
			w.serve(w.start("web", "a"), text)
			w.dir.RemovePod(broken.UID)
			w.check(0, 1)
		},
		"with a caller that another node reports later": func(w wireTest, first, _ *nodecache.Pod) {
			w.serve(w.start("web", "b"), number)
			w.dir.RemovePod(first.UID)
			time.Sleep(2 * time.Minute)
			w.call()
			w.check(1, 1)
		},
		"not without callers": func(w wireTest, _, _ *nodecache.Pod) {
			w.serve(w.start("web", "b"), number)
			w.check(0, 0)
		},
		"not after the callers of the same release": func(w wireTest, _, caller *nodecache.Pod) {
			w.call()
			w.start("app", "y")
			time.Sleep(5 * time.Second)
			w.dir.RemovePod(caller.UID)
			w.serve(w.startNow("web", "b"), number)
			w.check(0, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(inner *watcherTest) {
				w := wireTest{inner}
				w.history = callhistory.New()
				w.startWatcher()
				run(w, w.serve(w.start("web", "a"), text), w.start("app", "x"))
			})
		})
	}
}
