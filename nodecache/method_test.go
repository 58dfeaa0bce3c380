package nodecache_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fingerpost/fingerpost/nodecache"
)

// infoWithMethods returns the info of a port that serves pkg.S, with one descriptor file for each list of methods.
func infoWithMethods(t *testing.T, lists ...string) *nodecache.Info {
	t.Helper()
	files := []string{"\x32\x7ftruncated"}
	for _, methods := range lists {
		file := &descriptorpb.FileDescriptorProto{}
		must(t, prototext.Unmarshal([]byte(`package: "pkg" service {name: "S" `+methods+`}
			service {name: "NotServed" method {name: "Watch" server_streaming: true}}`), file))
		raw, err := proto.Marshal(file)
		must(t, err)
		files = append(files, string(raw))
	}
	info := infoWithFiles(files...)
	info.Ports[0].Services[0].Methods = []string{"Add", "Get", "Put", "Set", "Upload", "Watch"}
	return info
}

func TestMethodTraitsComeFromDescriptors(t *testing.T) {
	info := infoWithMethods(t, `
		method {name: "Add" server_streaming: false options {idempotency_level: IDEMPOTENCY_UNKNOWN}}
		method {name: "Get" options {idempotency_level: NO_SIDE_EFFECTS}}
		method {name: "Put" options {deprecated: true idempotency_level: IDEMPOTENT}}
		method {name: "Set" options {idempotency_level: IDEMPOTENT}}
		method {name: "Upload" client_streaming: true}
		method {name: "Watch" server_streaming: true}`,
		`method {name: "Set"} method {name: "Watch"}`)
	discovered := nodecache.New(nodecache.Options{Keep: time.Minute})
	collect(t, discovered, "a", "one", info)
	overBudget := nodecache.New(nodecache.Options{Descriptors: nodecache.DescriptorBudget{Port: 1}})
	collect(t, overBudget, "a", "one", info)
	restored := nodecache.New(nodecache.Options{Keep: time.Minute})
	restored.Restore(discovered.Snapshot(), time.Now())
	restored.UpsertPod(discovered.Owner(ownerKey("a-one")).Pods[0].Pod)

	for name, d := range map[string]*nodecache.Directory{"discovered": discovered, "over budget": overBudget, "restored": restored} {
		o := d.Owner(ownerKey("a-one"))
		if got := o.IdempotentMethods(); !slices.Equal(got, []string{"pkg.S/Get", "pkg.S/Put"}) {
			t.Errorf("%s: idempotent methods are %v", name, got)
		}
		if got := o.StreamingMethods(); !slices.Equal(got, []string{"pkg.S/Upload", "pkg.S/Watch"}) {
			t.Errorf("%s: streaming methods are %v", name, got)
		}
		for path, want := range map[string]bool{"/pkg.S/Watch": true, "pkg.S/Upload": true, "/pkg.S/Get": false, "": false} {
			if d.IsStreaming(o.Key, path) != want || d.IsStreaming(ownerKey("other"), path) {
				t.Errorf("%s: IsStreaming(%q) is not %v", name, path, want)
			}
		}
	}
}

func TestHedgeDelayWithoutEffectIsReported(t *testing.T) {
	const idempotent = `method {name: "Get" options {idempotency_level: IDEMPOTENT}}`
	for _, c := range []struct {
		policy        nodecache.Policy
		methods, want string
	}{
		{nodecache.Policy{}, idempotent, ""},
		{nodecache.Policy{IdempotentMethods: "pkg.S/Get"}, "", ""},
		{nodecache.Policy{}, `method {name: "Get"}`, "no unary method"},
		{nodecache.Policy{NoRetries: true}, idempotent, "num-retries is 0"},
		{nodecache.Policy{WaitForReady: time.Second}, idempotent, "wait-for-ready"},
	} {
		c.policy.HedgeDelay = time.Millisecond
		d, key := nodecache.New(nodecache.Options{}), ownerKey("a")
		d.UpsertPod(pod("a", "10.0.0.1", withOwner(key), func(p *nodecache.Pod) { p.Policy = &c.policy }))
		r, err := d.Begin(key)
		must(t, err)
		must(t, d.Commit(r, infoWithMethods(t, c.methods)))
		if got := strings.Join(d.Owner(key).Ignored, ""); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%v: reported %q, want %q", &c.policy, got, c.want)
		}
	}
}
