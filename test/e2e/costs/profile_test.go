//go:build integration

package costs_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
)

var (
	callgrind = flag.Bool("callgrind", false, "TestProfile counts instructions, for make profile-sidecar")
	cpuRounds = flag.Int("cpu-rounds", 0, "TestProfile measures the CPU time of redirected calls in this many rounds")
)

const (
	luaField     = "inline_cluster_specifier_plugin"
	moduleSocket = "fingerpost.module.server"
)

// parts are removed from a sidecar's configuration one at a time. Each key names a field or an extension.
var parts = []struct {
	name string
	keys []string
}{
	{"oghttp2 toward the server", []string{"use_oghttp2_codec"}},
	{"module: HTTP filter", []string{"fingerpost.module.outbound", "fingerpost.module.inbound"}},
	{"module: network filter", []string{"fingerpost.module.caller"}},
	{"module: socket to the server", []string{moduleSocket}},
	{"reports: latencies", []string{"histograms"}},
	{"reports: counters", []string{"envoy.access_loggers.stats", "access_log_options"}},
	{"filters of the log of failed calls and of the access log", []string{"envoy.access_loggers.http_grpc", "envoy.access_loggers.stdout"}},
	{"selection of the cluster", []string{luaField, "cluster_header"}},
	{"header with the redirected address", []string{"early_header_mutation_extensions", "vhost_header", "request_headers_to_remove"}},
	{"clusters on demand", []string{"envoy.filters.http.on_demand"}},
	{"retries", []string{"retry_policy"}},
	{"outlier detection, localities, disabled filters", []string{
		"outlier_detection", "common_lb_config",
		"envoy.filters.http.grpc_json_transcoder", "envoy.filters.http.stateful_session", "envoy.filters.http.rbac",
		"envoy.filters.http.local_ratelimit",
	}},
	{"`x-forwarded-client-cert`", []string{"forward_client_cert_details"}},
	{"saved: statistics of the router", []string{"dynamic_stats"}},
	{"saved: request id and `x-envoy-` headers", []string{"generate_request_id", "suppress_envoy_headers"}},
}

// TestProfile counts the instructions per call that each part of a sidecar's configuration costs. Envoy has no symbols,
// so the test copies real sidecar listeners into one Envoy, removing one more part from each copy. With -cpu-rounds,
// it measures CPU time under load instead. Without flags, it only checks that each part exists and each copy works.
func TestProfile(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	p := &profile{t: t, node: n, way: sidecarWay(n, "cart", mtls.Disabled), removed: map[string]bool{}}
	testbed.WaitAnsweredBy(t, p.conn, p.service, p.server.Pod.Name)
	p.certificate, p.key = selfSigned(t)
	caller := (&testbed.Sidecar{Envoy: p.envoys[0], T: t}).ConfigDump()
	server := n.NewPod("stock-1-a", mtls.Strict).StartSidecar().Sidecar.ConfigDump()
	columns := [][]*grpc.ClientConn{p.addCopies(caller, "capture"), p.addCopies(caller, "egress"), p.addCopies(server, "inbound")}
	for _, part := range parts {
		for _, key := range part.keys {
			if !p.removed[key] {
				t.Errorf("no sidecar has %s", key)
			}
		}
	}

	if *cpuRounds > 0 {
		p.printCPU(columns[0])
		return
	}

	// With one thread, the caller and the server batch their frames deterministically.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	e := p.startEnvoy(p.bootstrap())
	rows := make([]string, len(parts))
	var whole, rest string
	for _, conns := range columns {
		before := p.countInstructions(e, conns[0])
		whole += cell(before)
		for i, conn := range conns[1:] {
			if conn == nil {
				rows[i] += " |"
				continue
			}
			after := p.countInstructions(e, conn)
			rows[i] += cell(before - after)
			before = after
		}
		rest += cell(before)
	}
	if !*callgrind {
		return
	}
	plain, encrypted := cell(p.countMinimal(false)), cell(p.countMinimal(true))
	fmt.Println("| 1,000 instructions for a call | redirected | by name | inbound |\n|---|---|---|---|")
	for i, part := range parts {
		fmt.Printf("| %s |%s\n", part.name, rows[i])
	}
	fmt.Printf("| the rest |%s\n| **sidecar** |%s\n| **minimal Envoy** |%s\n", rest, whole, plain+plain+encrypted)
}

func cell(instructions int) string { return fmt.Sprintf(" %.1f |", float64(instructions)/1000) }

// object is a part of Envoy's configuration.
type object = map[string]any

// profile holds the listener copies for [TestProfile]. They listen in the server's network namespace.
type profile struct {
	*way
	t                   *testing.T
	node                *testbed.TLSNode
	certificate, key    []byte
	listeners, clusters []any
	removed             map[string]bool // the keys of parts that were found
}

// addCopies returns connections to the copies of a listener: to the whole listener, and then one for each of [parts],
// which is nil if the listener lacks the part.
func (p *profile) addCopies(dump map[string]string, name string) []*grpc.ClientConn {
	listener := field(p.findResource(dump, "dynamic_listeners "+name), "active_state", "listener")
	listener["filter_chains"] = listener["filter_chains"].([]any)[:1] // the chain for HTTP
	delete(listener, "filter_chain_matcher")
	chain := field(listener, "filter_chains")
	manager := field(chain, "filters", "typed_config")
	delete(manager, "rds")
	manager["route_config"] = field(p.findResource(dump, "dynamic_route_configs "+name), "route_config")
	var cluster object
	if name == "inbound" {
		cluster = field(p.findResource(dump, "dynamic_active_clusters inbound"), "cluster")
		maps.Copy(chain, p.parse(p.serverTLS()))
	} else {
		cluster = field(p.findResource(dump, "dynamic_active_clusters to/"), "cluster")
		cluster["type"] = "STATIC"
		cluster["load_assignment"] = field(p.findResource(dump, "dynamic_endpoint_configs to/"), "endpoint_config")
		delete(cluster, "eds_cluster_config")
	}
	conns := []*grpc.ClientConn{p.addCopy(listener, cluster)}
	for _, part := range parts {
		var conn *grpc.ClientConn
		if p.remove(listener, part.keys)+p.remove(cluster, part.keys) > 0 {
			conn = p.addCopy(listener, cluster)
		}
		conns = append(conns, conn)
	}
	return conns
}

// addCopy gives a copy its own address, and gives its cluster the name that the route computes for that address.
func (p *profile) addCopy(listener, cluster object) *grpc.ClientConn {
	listener, cluster = p.parse(p.encode(listener)), p.parse(p.encode(cluster))
	name, host, port := listener["name"], fmt.Sprint("127.100.100.", 100+len(p.listeners)), 20000+len(p.listeners)
	switch name {
	case "capture":
		cluster["name"] = "to/" + host + sharedSuffix
	case "egress":
		cluster["name"] = fmt.Sprintf("at/%s:%d/%s", host, port, p.service)
	default:
		host, cluster["name"] = p.server.IP, fmt.Sprint(name, port)
	}
	virtualHost := field(listener, "filter_chains", "filters", "typed_config", "route_config", "virtual_hosts")
	for _, r := range virtualHost["routes"].([]any) {
		if route, ok := r.(object)["route"].(object); ok && route[luaField] == nil && route["cluster_header"] == nil {
			route["cluster"] = cluster["name"]
		}
	}
	listener["name"], listener["address"] = fmt.Sprint(name, port), object{"socket_address": object{"address": host, "port_value": port}}
	p.listeners, p.clusters = append(p.listeners, listener), append(p.clusters, cluster)
	return p.dial(host, port, name == "inbound")
}

// remove deletes the fields and extensions with the keys at any depth, and returns their number.
func (p *profile) remove(config any, keys []string) (count int) {
	isPart := func(key string) bool {
		if !slices.Contains(keys, key) {
			return false
		}
		p.removed[key] = true
		count++
		return true
	}
	o, _ := config.(object)
	for key, value := range o {
		if extension, _ := value.(object); isPart(key) || isPart(fmt.Sprint(extension["name"])) {
			delete(o, key)
			continue
		}
		children := []any{value}
		if list, ok := value.([]any); ok {
			children = slices.DeleteFunc(list, func(element any) bool {
				extension, _ := element.(object)
				return isPart(fmt.Sprint(extension["name"]))
			})
			o[key] = children
		}
		for _, child := range children {
			count += p.remove(child, keys)
		}
	}
	return count
}

// bootstrap returns the bootstrap of a sidecar with the copies in place of dynamic listeners and clusters.
func (p *profile) bootstrap() object {
	text, err := bootstrap.Envoy(bootstrap.Options{NodeID: p.server.ID, ADSSocket: p.node.ADSSocket})
	must(p.t, err)
	b := p.parse(string(text))
	p.remove(b, []string{"lds_config", "cds_config"})
	static := field(b, "static_resources")
	static["listeners"] = p.listeners
	static["clusters"] = slices.Concat([]any{p.moduleLoader()}, static["clusters"].([]any), p.clusters)
	return b
}

func (p *profile) moduleLoader() object {
	offer, err := resources.ModuleOffer()
	must(p.t, err)
	cluster, err := offer.Loader.Body.UnmarshalNew()
	must(p.t, err)
	return p.parse(protojson.Format(cluster))
}

func (p *profile) startEnvoy(b object) *harness.Envoy {
	b["admin"] = object{"address": object{"pipe": object{"path": filepath.Join(p.t.TempDir(), "admin")}}}
	o := harness.EnvoyOptions{Network: p.server.Network}
	if *callgrind {
		o.Wrapper = []string{harness.Program(p.t, "valgrind"), "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes"}
	}
	e := harness.StartEnvoy(p.t, p.encode(b), o)
	e.WaitReady(p.t, testbed.Timeout)
	if *callgrind {
		p.askCallgrind(e, "instrumentation", "on")
	}
	return e
}

func (p *profile) countMinimal(withTLS bool) int {
	socket := ""
	if withTLS {
		socket = p.serverTLS()
	}
	e := p.startEnvoy(p.parse(fmt.Sprintf(minimalEnvoy, "", socket, p.server.IP, 50051, "")))
	defer e.Stop()
	return p.countInstructions(e, p.dial(p.server.IP, mtls.Port, withTLS))
}

// printCPU prints the CPU time of each part, as a percentage of a minimal Envoy's. All copies run in one process, and
// each figure is the median of the differences within a round, so that drift does not affect it.
func (p *profile) printCPU(conns []*grpc.ClientConn) {
	minimal, envoys := staticWay(p.node, "minimal", false), []*harness.Envoy{p.startEnvoy(p.bootstrap())}
	testbed.WaitAnsweredBy(p.t, minimal.conn, minimal.service, minimal.server.Pod.Name)
	ways := []*way{minimal, {service: p.service, conn: conns[0], envoys: envoys}}
	for i, part := range parts {
		if conn := conns[i+1]; conn != nil {
			ways = append(ways, &way{name: part.name, service: p.service, conn: conn, envoys: envoys})
		}
	}
	rounds := make([][]float64, *cpuRounds) // CPU time by way
	for r := range rounds {
		rounds[r] = make([]float64, len(ways))
		for _, i := range rand.Perm(len(ways)) {
			rounds[r][i] = ways[i].cpuPerCall(p.t)
		}
	}
	printRow := func(name string, cost func(cpu []float64) float64) {
		var percent []float64
		for _, cpu := range rounds {
			percent = append(percent, 100*cost(cpu)/cpu[0])
		}
		fmt.Printf("| %s | %.1f |\n", name, quantile(percent, 0.5))
	}
	fmt.Println("| CPU time of a redirected call | % of a minimal Envoy |\n|---|---|")
	for i := 2; i < len(ways); i++ {
		printRow(ways[i].name, func(cpu []float64) float64 { return cpu[i-1] - cpu[i] })
	}
	printRow("the rest", func(cpu []float64) float64 { return cpu[len(cpu)-1] })
	printRow("**sidecar**", func(cpu []float64) float64 { return cpu[1] })
}

// threadEvents matches the number of a thread and its instructions, in callgrind's status.
var threadEvents = regexp.MustCompile(`events-(\d+): (\d+)`)

// countInstructions returns the instructions per call, or 0 without -callgrind. It excludes the main thread, which
// flushes statistics on a timer regardless of the number of calls.
func (p *profile) countInstructions(e *harness.Envoy, conn *grpc.ClientConn) int {
	if !*callgrind {
		testbed.WaitAnsweredBy(p.t, conn, p.service, p.server.Pod.Name)
		return 0
	}
	const calls = 200
	callAndCount := func() (total int) {
		for range calls {
			_, err := testbed.Call(p.t, conn, p.service)
			must(p.t, err)
		}
		for _, thread := range threadEvents.FindAllStringSubmatch(p.askCallgrind(e, "status", "internal"), -1) {
			count, err := strconv.Atoi(thread[2])
			if must(p.t, err); thread[1] != "1" {
				total += count
			}
		}
		if total == 0 {
			p.t.Fatal("callgrind has counted no instructions")
		}
		return total
	}
	warm := callAndCount() // Envoy connects, and LuaJIT compiles
	return (callAndCount() - warm) / calls
}

func (p *profile) askCallgrind(e *harness.Envoy, command ...string) string {
	out, err := exec.CommandContext(p.t.Context(), "vgdb", append([]string{fmt.Sprint("--pid=", e.Pid())}, command...)...).CombinedOutput()
	if err != nil {
		p.t.Fatalf("vgdb: %v: %s", err, out)
	}
	return string(out)
}

func (p *profile) serverTLS() string {
	return fmt.Sprintf(minimalTLS, serverContext, p.certificate, p.key)
}

// dial connects as an application does, or with TLS as its sidecar does.
func (p *profile) dial(host string, port int, withTLS bool) *grpc.ClientConn {
	pair, err := tls.X509KeyPair(p.certificate, p.key)
	must(p.t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, ServerName: mtls.ServerName("uid", 50051), InsecureSkipVerify: true}
	return testbed.Dial(p.t, fmt.Sprintf("passthrough:///%s:%d", host, port), grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := p.server.Network.Dial(ctx, "tcp", addr)
		if err == nil && withTLS {
			conn = tls.Client(conn, config)
		}
		return conn, err
	}))
}

// findResource returns the first resource in a dump whose key has the prefix, converted for use in a static
// configuration.
func (p *profile) findResource(dump map[string]string, prefix string) object {
	for _, key := range slices.Sorted(maps.Keys(dump)) {
		if strings.HasPrefix(key, prefix) {
			before, typed, _ := strings.Cut(dump[key], `"@type"`)
			_, after, _ := strings.Cut(typed, ",")
			return p.parse(before + after)
		}
	}
	p.t.Fatalf("the sidecar has no %s", prefix)
	return nil
}

func (p *profile) parse(text string) (o object) {
	must(p.t, yaml.Unmarshal([]byte(text), &o))
	return o
}

func (p *profile) encode(o object) string {
	text, err := json.Marshal(o)
	must(p.t, err)
	return string(text)
}

// field follows a path, taking the last element of each list.
func field(o object, path ...string) object {
	for _, key := range path {
		value := o[key]
		if list, ok := value.([]any); ok {
			value = list[len(list)-1]
		}
		o = value.(object)
	}
	return o
}
