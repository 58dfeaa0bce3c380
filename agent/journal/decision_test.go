package journal_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestDecisionsMarkWorkloadsOfOtherNamespaces(t *testing.T) {
	own, other := nodecache.Workload{Namespace: "shop", Name: "cart"}, nodecache.Workload{Namespace: "bank", Name: "pay"}
	for _, test := range []struct {
		name string
		add  func(*journal.Journal)
		want bool
	}{
		{"added by own", func(j *journal.Journal) { j.ServiceAdded("shop", "a.B", own) }, false},
		{"added by other", func(j *journal.Journal) { j.ServiceAdded("shop", "a.B", other) }, true},
		{"removed by other", func(j *journal.Journal) { j.ServiceRemoved("shop", "a.B", other) }, true},
		{"from own to own", func(j *journal.Journal) { j.ProviderChanged("shop", "a.B", own, own) }, false},
		{"from other to own", func(j *journal.Journal) { j.ProviderChanged("shop", "a.B", other, own) }, true},
		{"from own to other", func(j *journal.Journal) { j.ProviderChanged("shop", "a.B", own, other) }, true},
	} {
		j := journal.New(1)
		test.add(j)
		got, err := json.Marshal(j.Decisions(1, nil))
		if err != nil || !strings.Contains(string(got), fmt.Sprintf(`"cross_namespace":%t`, test.want)) {
			t.Errorf("%s: got %s, %v", test.name, got, err)
		}
	}
}
