package nodecache_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/nodecache"
)

// infoWithFiles returns the info of a port that serves pkg.S and has the descriptor files.
func infoWithFiles(files ...string) *nodecache.Info {
	p := portInfo(50051, nodecache.PortServes, "pkg.S")
	p.Linkable, p.Hash = true, "hash"
	for _, f := range files {
		p.Files = append(p.Files, unique.Make(f))
	}
	return infoOfPorts(p)
}

func file(name string, size int) string { return name + strings.Repeat(".", size-len(name)) }

// collect adds a pod of an owner in the namespace and commits the info.
func collect(t *testing.T, d *nodecache.Directory, namespace, name string, info *nodecache.Info) {
	t.Helper()
	owner := ownerKey(namespace + "-" + name)
	d.UpsertPod(pod(owner.UID, fmt.Sprintf("10.0.0.%d", 1+len(d.Snapshot())), withOwner(owner), func(p *nodecache.Pod) {
		p.Namespace, p.Workload = namespace, nodecache.Workload{Namespace: namespace, Kind: "Deployment", Name: name}
	}))
	r, err := d.Begin(owner)
	if err == nil {
		err = d.Commit(r, info)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func wantOmitted(t *testing.T, d *nodecache.Directory, owner string, want nodecache.Omission) {
	t.Helper()
	o := d.Owner(ownerKey(owner))
	p := o.Info.Ports[0]
	if p.Omitted != want || (len(p.Files) == 0) != (want != "") || p.Linkable != (want == "") {
		t.Errorf("%s: omitted by %q with %d files, want %q", owner, p.Omitted, len(p.Files), want)
	}
	if len(p.Services) != 1 || o.Knowledge != nodecache.Known || p.Hash != "hash" {
		t.Errorf("%s is %s and serves %v", owner, o.Knowledge, p.Services)
	}
}

// If descriptors exceed a budget, the names of their services are kept, and so are the
// descriptors of other owners.
func TestDescriptorsStayWithinTheirBudgets(t *testing.T) {
	d := nodecache.New(nodecache.Options{Keep: time.Minute, Descriptors: nodecache.DescriptorBudget{Port: 100, Namespace: 150, Total: 320}})
	collect(t, d, "a", "large", infoWithFiles(file("a1", 60), file("a2", 60)))
	collect(t, d, "a", "one", infoWithFiles(file("a3", 100)))
	collect(t, d, "a", "same", infoWithFiles(file("a3", 100)))
	collect(t, d, "a", "two", infoWithFiles(file("a4", 80)))
	collect(t, d, "b", "one", infoWithFiles(file("b1", 100)))
	collect(t, d, "b", "same", infoWithFiles(file("a3", 100)))
	collect(t, d, "c", "one", infoWithFiles(file("c1", 50)))
	collect(t, d, "c", "small", infoWithFiles(file("c2", 20)))
	collect(t, d, "d", "one", infoWithFiles(file("d1", 30)))
	collect(t, d, "d", "small", infoWithFiles(file("d2", 10))) // the last quarter is reserved for small namespaces
	for owner, want := range map[string]nodecache.Omission{
		"a-large": nodecache.OmittedByPort, "a-one": "", "a-same": "", "a-two": nodecache.OmittedByNamespace,
		"b-one": "", "b-same": nodecache.OmittedByNamespace, "c-one": nodecache.OmittedByTotal, "c-small": "",
		"d-one": nodecache.OmittedByTotal, "d-small": "",
	} {
		wantOmitted(t, d, owner, want)
	}
	u := d.DescriptorUsage()
	if u.Bytes != 230 || u.Namespace != "a" || u.NamespaceBytes != 100 || u.Omitted[nodecache.OmittedByNamespace] != 2 {
		t.Errorf("usage %+v", u)
	}
	if room := d.FreeDescriptorBytes(ownerKey("a-two")); room != 50 {
		t.Errorf("room for %d bytes", room)
	}

	// Expired owners free their budget, which later collects can use.
	for _, owner := range []string{"a-one", "a-same", "b-one"} {
		d.RemovePod(owner)
	}
	d.Expire(time.Now())
	if n := d.DescriptorUsage().Bytes; n != 230 {
		t.Errorf("%d bytes while they are remembered", n)
	}
	d.Expire(time.Now().Add(time.Hour))
	if n := d.DescriptorUsage().Bytes; n != 30 {
		t.Errorf("%d bytes after they were forgotten", n)
	}
	collect(t, d, "c", "one", infoWithFiles(file("c1", 50)))
	wantOmitted(t, d, "c-one", "")
}

// The old info's descriptors are not charged against the new info.
func TestDescriptorsOfAnOwnerThatIsCollectedAgainCountOnce(t *testing.T) {
	d := nodecache.New(nodecache.Options{Descriptors: nodecache.DescriptorBudget{Port: 100, Namespace: 100, Total: 200}})
	for i := range 5 {
		collect(t, d, "a", "one", infoWithFiles(file(fmt.Sprint("v", i), 90)))
		wantOmitted(t, d, "a-one", "")
	}
}

// A stored checkpoint can have more descriptors than an agent keeps now.
func TestCheckpointWithTooManyDescriptorsOpensWithAllNames(t *testing.T) {
	large := nodecache.DescriptorBudget{Port: 1 << 30, Namespace: 1 << 30, Total: 1 << 30}
	before := nodecache.New(nodecache.Options{Descriptors: large})
	for i := range 12 {
		collect(t, before, fmt.Sprint("n", i), "one", infoWithFiles(file(fmt.Sprint("f", i), 3<<20)))
	}
	collect(t, before, "n0", "huge", infoWithFiles(file("g", 3<<20), file("h", 3<<20)))
	c := &nodecache.Checkpoint{Dir: t.TempDir()}
	if err := c.Save(nodecache.Saved{Infos: before.Snapshot()}); err != nil {
		t.Fatal(err)
	}
	saved, err := c.Load()
	if err != nil {
		t.Fatal(err)
	}
	after := nodecache.New(nodecache.Options{})
	if n := after.Restore(saved.Infos, time.Now()); n != 13 {
		t.Errorf("%d owners are restored", n)
	}
	u := after.DescriptorUsage()
	if u.Bytes != 24<<20 || u.Omitted[nodecache.OmittedByTotal] != 4 || u.Omitted[nodecache.OmittedByPort] != 1 {
		t.Errorf("usage %+v", u)
	}
	for _, s := range after.Snapshot() {
		if len(s.Info.Ports[0].Services) != 1 {
			t.Errorf("%s lost its services", s.Key)
		}
	}
}
