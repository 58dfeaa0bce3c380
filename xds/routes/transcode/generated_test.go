//go:build integration

package transcode_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

var descriptorCases = flag.Int("descriptors", 1000, "number of generated descriptors")

// sampleFile has most kinds of declaration. It needs no import for its HTTP rules, which keeps the descriptors small.
const sampleFile = `name: "lib.proto" package: "lib" syntax: "proto3"
	message_type { name: "Item"
		field { name: "id" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
		field { name: "a_b" number: 2 type: TYPE_INT64 label: LABEL_REPEATED }
		field { name: "kind" number: 3 type: TYPE_ENUM type_name: ".lib.Kind" label: LABEL_OPTIONAL oneof_index: 0 }
		field { name: "tags" number: 4 type: TYPE_MESSAGE type_name: ".lib.Item.TagsEntry" label: LABEL_REPEATED }
		field { name: "item" number: 5 type: TYPE_MESSAGE type_name: ".lib.Item" label: LABEL_OPTIONAL }
		oneof_decl { name: "choice" } reserved_range { start: 10 end: 12 } reserved_name: "old"
		nested_type { name: "TagsEntry" options { map_entry: true }
			field { name: "key" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
			field { name: "value" number: 2 type: TYPE_BYTES label: LABEL_OPTIONAL } } }
	enum_type { name: "Kind" value { name: "KIND_A" number: 0 } value { name: "B" number: 1 } }
	service { name: "Books"
		method { name: "Get" input_type: ".lib.Item" output_type: ".lib.Item" options { [google.api.http] { get: "/v1/{id}" } } }
		method { name: "Put" input_type: ".lib.Item" output_type: ".lib.Item"
			options { [google.api.http] { put: "/v1/{item.id=a/*}:b" body: "item" } } } }`

var oddStrings = append(strings.Fields(`id ID aB a_b A KIND_A kind_a Item .lib.Item Kind lib lib.proto google.rpc proto2 editions
	* . 0 -1 1.5 inf true \x [a] é / /v1/{id} /** /v1/%2F /a:b:c /{kind}/{kind} /{id=**}:a tags item GET`),
	"", "a\x00", strings.Repeat("a", 600), strings.Repeat("a.", 110)+"a")

// mutate sets one field somewhere in a message to an odd value, and describes the change.
func mutate(r *rand.Rand, m protoreflect.Message) string {
	var children []protoreflect.Message
	var collect func(m protoreflect.Message)
	collect = func(m protoreflect.Message) {
		children = append(children, m)
		fields := []protoreflect.FieldDescriptor{annotations.E_Http.TypeDescriptor()}
		for i := range m.Descriptor().Fields().Len() {
			fields = append(fields, m.Descriptor().Fields().Get(i))
		}
		for _, f := range fields {
			switch {
			case f.Message() == nil || f.ContainingMessage() != m.Descriptor() || !m.Has(f):
			case f.IsList():
				for i := range m.Get(f).List().Len() {
					collect(m.Get(f).List().Get(i).Message())
				}
			default:
				collect(m.Get(f).Message())
			}
		}
	}
	collect(m)
	return setOddField(r, children[r.IntN(len(children))])
}

func setOddField(r *rand.Rand, m protoreflect.Message) string {
	fields := m.Descriptor().Fields()
	f := fields.Get(r.IntN(fields.Len()))
	if name := fields.ByName([]protoreflect.Name{"name", "json_name"}[r.IntN(2)]); name != nil && r.IntN(4) == 0 {
		f = name
	}
	var value protoreflect.Value
	switch f.Kind() {
	case protoreflect.MessageKind:
		if f.IsList() {
			return string(f.FullName()) + " " + setOddField(r, m.Mutable(f).List().AppendMutable().Message())
		}
		return string(f.FullName()) + " " + setOddField(r, m.Mutable(f).Message())
	case protoreflect.StringKind:
		value = protoreflect.ValueOf(oddStrings[r.IntN(len(oddStrings))])
	case protoreflect.Int32Kind:
		value = protoreflect.ValueOf([]int32{-1, 0, 1, 2, 10, 19000, 1<<29 - 1, 1 << 29}[r.IntN(8)])
	case protoreflect.BoolKind:
		value = protoreflect.ValueOf(r.IntN(4) > 0)
	case protoreflect.EnumKind:
		value = protoreflect.ValueOf(f.Enum().Values().Get(r.IntN(f.Enum().Values().Len())).Number())
	default:
		return "nothing"
	}
	if f.IsList() {
		m.Mutable(f).List().Append(value)
	} else {
		m.Set(f, value)
	}
	return fmt.Sprintf("%s=%.40q", f.FullName(), value.String())
}

// linkedCase is a generated file that Link has accepted.
type linkedCase struct {
	changes string
	set     *transcode.Set
}

func generateDescriptors(t *testing.T) (cases []linkedCase) {
	var sample descriptorpb.FileDescriptorProto
	if err := prototext.Unmarshal([]byte(sampleFile), &sample); err != nil {
		t.Fatal(err)
	}
	r := testseed.Rand(1, 0)
	for range *descriptorCases {
		file := proto.CloneOf(&sample)
		file.Syntax = proto.String([]string{"proto2", "proto3", "editions"}[r.IntN(3)])
		if file.GetSyntax() == "editions" {
			file.Edition = descriptorpb.Edition_EDITION_2023.Enum()
		}
		changes := file.GetSyntax()
		for range 1 + r.IntN(3) {
			changes += "; " + mutate(r, file.ProtoReflect())
		}
		if proto.CheckInitialized(file) != nil {
			continue
		}
		if set, err := transcode.Link(port(t, file)); err == nil && len(set.Services) > 0 {
			cases = append(cases, linkedCase{changes, set})
		}
	}
	if len(cases) < *descriptorCases/10 {
		t.Fatalf("only %d descriptors were linked", len(cases))
	}
	return cases
}

const routesOverADS = `{node: {id: a, cluster: a},
	dynamic_resources: {ads_config: {api_type: DELTA_GRPC, grpc_services: [{envoy_grpc: {cluster_name: ads}}]}},
	static_resources: {
		clusters: [{name: ads, http2_protocol_options: {},
			load_assignment: {cluster_name: ads, endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: %q}}}}]}]}}],
		listeners: [{address: {socket_address: {address: 127.0.0.1, port_value: 0}}, filter_chains: [{filters: [{name: h, typed_config: {
			"@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager,
			stat_prefix: x, rds: {route_config_name: routes, config_source: {ads: {}}}}}]}]}]}}`

func TestEnvoyAcceptsGeneratedDescriptors(t *testing.T) {
	cases := generateDescriptors(t)
	for _, tool := range []string{tools.Envoy137, "envoy"} {
		t.Run(tool, func(t *testing.T) {
			socket := filepath.Join(t.TempDir(), "ads.sock")
			l, err := net.Listen("unix", socket)
			if err != nil {
				t.Fatal(err)
			}
			server := ads.New(ads.Options{})
			server.SetReady()
			g := ads.NewGRPCServer(server)
			go func() { _ = g.Serve(l) }()
			t.Cleanup(g.Stop)
			config := strings.ReplaceAll(fmt.Sprintf(routesOverADS, socket), "\t", " ")
			rig.StartEnvoy(t, config, rig.EnvoyOptions{Tool: tool, Refuses: true}).WaitFor(t, time.Minute, func() error {
				if clients := server.Clients(); len(clients) == 0 || clients[0].Types["rds"].Acked == "" {
					return errors.New("no route table was requested")
				}
				return nil
			})
			var check func(cases []linkedCase)
			check = func(cases []linkedCase) {
				switch nack := offer(t, server, cases); {
				case nack == nil:
				case len(cases) == 1:
					t.Errorf("%s: %s", cases[0].changes, nack.Error)
				default:
					check(cases[:len(cases)/2])
					check(cases[len(cases)/2:])
				}
			}
			for batch := range slices.Chunk(cases, 100) {
				check(batch)
			}
		})
	}
}

// offer sends the only client a table with the descriptors, and returns its rejection or nil.
func offer(t *testing.T, server *ads.Server, cases []linkedCase) *ads.Nack {
	host := &routev3.VirtualHost{Name: fmt.Sprintf("%p+%d", &cases[0], len(cases)), Domains: []string{"*"}}
	for _, c := range cases {
		route := envoy.APIRoute("/", "backend")
		route.TypedPerFilterConfig = map[string]*anypb.Any{envoy.TranscoderFilter: envoy.TranscoderConfig(c.set)}
		host.Routes = append(host.Routes, route)
	}
	table, err := xds.NewResource(xds.ID{Type: xds.Route, Name: "routes"},
		&routev3.RouteConfiguration{Name: "routes", VirtualHosts: []*routev3.VirtualHost{host}})
	if err != nil {
		t.Fatal(err)
	}
	status := server.Clients()[0].Types["rds"]
	before := status.Sent
	server.Publish(xds.Update{Set: []*xds.Resource{table}})
	rig.Until(t, time.Minute, "Envoy has replied", func() bool {
		status = server.Clients()[0].Types["rds"]
		return status.Sent != before && (status.Acked == status.Sent || status.Nack != nil && status.Nack.Version == status.Sent)
	})
	return status.Nack
}
