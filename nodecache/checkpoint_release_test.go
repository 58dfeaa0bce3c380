package nodecache_test

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/nodecache/internal/checkpointfile"
)

func TestUnreadableCheckpointIsNeverOverwritten(t *testing.T) {
	valid := statedirtest.Sample(t, "94d13260", statedir.Checkpoint)
	statedirtest.Component{
		Name:  statedir.Checkpoint,
		Valid: valid,
		Newer: bytes.Replace(valid, []byte("checkpoint\n\x01"), []byte("checkpoint\n\x02"), 1),
		Start: func(_ *testing.T, dir string) func() {
			c := &nodecache.Checkpoint{Dir: dir}
			_, _ = c.Load()
			return func() { _ = c.Save(nodecache.Saved{Infos: []nodecache.SavedInfo{savedInfo("a", 1, "pkg.A")}}) }
		},
	}.Run(t)
}

func TestReleasedCheckpointsLoadCompletely(t *testing.T) {
	for release, want := range map[string][]string{
		"cb03df2":  {"shop.v1.Cart", "shop.v1.Stock"},
		"94d13260": {"shop.v1.Cart"},
		"29518cdb": {"shop.v1.Cart"},
		"f31da934": {"shop.v1.Cart"},
		"0c21f0ca": {"shop.v1.Cart"},
		"fd72242c": {"shop.v1.Cart"},
		"66709c96": {"shop.v1.Cart"},
	} {
		t.Run(release, func(t *testing.T) {
			data := statedirtest.Sample(t, release, statedir.Checkpoint)
			sections, err := checkpointfile.Parse(data)
			must(t, err)
			var encoded bytes.Buffer
			if must(t, checkpointfile.Write(&encoded, sections)); !bytes.Equal(encoded.Bytes(), data) {
				t.Error("the sections are encoded differently")
			}
			statedirtest.AtSampleTime(t, func(t *testing.T) {
				s := stateAt(t, statedirtest.DirWith(t, statedir.Checkpoint, data))
				got := s.load()
				// Load skips entries that it cannot decode, so count them.
				for name, n := range map[string]int{"info": len(got.Infos), "past": len(got.Past), "learned": len(got.Learned)} {
					section := checkpointfile.Find(sections, name)
					if entries, err := section.ParseEntries(); err != nil || len(entries) != n {
						t.Errorf("section %s: loaded %d of %d entries, %v", name, n, len(entries), err)
					}
				}
				if pods := checkpointfile.Find(sections, "pods"); !bytes.Equal(got.Pods.Data, pods.Payload) {
					t.Error("the pods differ")
				}
				var services []string
				for _, in := range got.Infos {
					if in.Info != nil {
						for _, port := range in.Info.Ports {
							for _, service := range port.Services {
								services = append(services, service.Name)
							}
						}
					}
				}
				for _, name := range want {
					if !slices.Contains(services, name) {
						t.Errorf("the services are %v, want %s", services, name)
					}
				}
				must(t, s.Save(*got))
				if again := s.load(); !reflect.DeepEqual(again.Infos, got.Infos) || s.log.Len() > 0 {
					t.Errorf("after a save: %+v, want %+v; logged %s", again.Infos, got.Infos, s.log)
				}
			})
		})
	}
}
