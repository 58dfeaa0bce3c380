package podrecord_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestUpstreamsAnnotation(t *testing.T) {
	many := make([]string, 70)
	for i := range many {
		many[i] = fmt.Sprintf("pkg.S%d", i)
	}
	for value, c := range map[string]struct {
		want string // the entries, with spaces between
		bad  string // the message for each invalid entry
	}{
		"":                                {},
		" , ":                             {},
		"shop.v1.Cart":                    {want: "/shop.v1.Cart"},
		"Greeter":                         {want: "/Greeter"},
		"my_pkg.svc":                      {want: "/my_pkg.svc"},
		"/shop.cart":                      {want: "/shop.cart"},
		"users":                           {want: "users"},
		"users.prod":                      {want: "users.prod"},
		"users.prod:50051":                {want: "users.prod:50051"},
		"Users.PROD.svc.:80":              {want: "users.prod.svc:80"},
		"users.prod:50051/shop.Users":     {want: "users.prod:50051/shop.Users"},
		"users/grpc.health.v1.Health":     {want: "users/grpc.health.v1.Health"},
		"10.96.0.7:80/a.B,[FD00::1]:80":   {want: "10.96.0.7:80/a.B [fd00::1]:80"},
		"a.B, users.prod ,a.B,users:1":    {want: "/a.B users.prod users:1"},
		"users.prod:0,a.B":                {want: "/a.B", bad: `invalid port "0"`},
		"a b,users_1:80,a.B":              {want: "/a.B", bad: `"a b" is ignored: invalid Service name|"users_1:80" is ignored: invalid Service name`},
		"users/shop.Users/Get,a.B":        {want: "/a.B", bad: "must contain a fully qualified gRPC service name"},
		"users/,a.B":                      {want: "/a.B", bad: "must contain a fully qualified gRPC service name"},
		"/grpc.health.v1.Health,a.B":      {want: "/a.B", bad: "use SERVICE.NAMESPACE:PORT/grpc.health.v1.Health"},
		"127.0.0.1:15001/a.B,[::1]:1,x":   {want: "x", bad: "127.0.0.1 is the sidecar itself|[::1] is the sidecar itself"},
		"localhost:15001,a.B":             {want: "/a.B", bad: "localhost is the sidecar itself"},
		"fd00::1,a.B":                     {want: "/a.B", bad: "invalid Service name"},
		strings.Join(many, ",") + ",$":    {want: "/" + strings.Join(many[:64], " /"), bad: "only the first 64 are used"},
		strings.Repeat("a", 300) + ",a.B": {want: "/a.B", bad: "invalid Service name"},
	} {
		pod := podtest.New("prod", "a", podtest.UID("u"), podtest.Annotation(annotations.Upstreams, value))
		r := podrecord.Convert(pod)
		var got []string
		for _, u := range r.Upstreams {
			got = append(got, u.String())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%.80q: got %q, want %q", value, got, c.want)
		}
		notes := r.Notes()
		wants := strings.Split(c.bad, "|")
		if c.bad == "" {
			wants = nil
		}
		if len(notes) != len(wants) {
			t.Errorf("%.80q: notes %q, want %q", value, notes, wants)
			continue
		}
		for i, want := range wants {
			if !strings.Contains(notes[i], want) || !strings.Contains(notes[i], annotations.Upstreams) {
				t.Errorf("%.80q: note %q does not say %q", value, notes[i], want)
			}
		}
	}
}

// An annotation can be 256 KiB, and anyone who can create pods controls it.
func TestIgnoredLinesOfAPodAreLimited(t *testing.T) {
	bad := strings.Repeat("!,", 1000) // six of these are just within the limit on a pod's annotations
	for i := range 600 {
		bad += fmt.Sprintf("!%d,", i)
	}
	pod := podtest.New("prod", "a", podtest.UID("u"), podtest.Annotation(annotations.Collect, "perhaps"))
	for _, a := range []string{annotations.Upstreams, annotations.GRPCPort, annotations.Export, annotations.Services, annotations.RetryOn, annotations.NumRetries} {
		pod.Annotations[a] = bad
	}
	pod.Annotations[annotations.Services] = strings.ReplaceAll(bad, ",", "")
	notes := podrecord.Convert(pod).Notes()
	of := map[string]int{}
	size := 0
	for _, n := range notes {
		size += len(n)
		for a := range pod.Annotations {
			if strings.Contains(n, a) {
				of[a]++
			}
		}
	}
	for a := range pod.Annotations {
		if of[a] < 1 || of[a] > 16+1 {
			t.Errorf("%d notes of %s", of[a], a)
		}
	}
	if size > 64<<10 {
		t.Errorf("notes of %d bytes", size)
	}
	if more := "annotation " + annotations.Upstreams + ": further invalid entries are ignored"; !slices.Contains(notes, more) {
		t.Errorf("no note %q", more)
	}
}

// Records with other dependencies differ, and a checkpoint keeps them.
func TestDependenciesAreSaved(t *testing.T) {
	make := func(value string) *podrecord.Pod {
		return podrecord.Convert(podtest.New("prod", "a", podtest.UID("u"), podtest.Annotation(annotations.Upstreams, value)))
	}
	a, b := make("a.B"), make("a.C")
	if a.IsEqual(b) || !a.IsEqual(make("a.B")) {
		t.Error("two records are told apart by something else than what they say")
	}
	back, err := podrecord.Decode(podrecord.Encode([]*podrecord.Pod{a, b}))
	if err != nil || len(back) != 2 || !slices.Equal(back[1].Upstreams, []nodecache.Dependency{{Service: "a.C"}}) {
		t.Errorf("%+v, %v", back, err)
	}
}
