package publish

import (
	"strconv"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestUnsupportedSidecarsAreServedButKeepNoListeners(t *testing.T) {
	p := newSyncedPublisher(t)
	for version, want := range map[int]bool{
		bootstrapversion.Oldest - 1: false,
		bootstrapversion.Oldest:     true,
		bootstrapversion.Latest:     true,
	} {
		client := sidecar("shop/a", "", true)
		client.Node.Metadata.Fields[resources.MetaBootstrapVersion] = structpb.NewStringValue(strconv.Itoa(version))
		v, err := p.View(client)
		if err != nil {
			t.Fatal(err)
		}
		if v.KeepsListeners != want {
			t.Errorf("bootstrap version %d keeps its listeners: %t", version, v.KeepsListeners)
		}
		v.Closed()
		v.Dialer.Close()
	}
}
