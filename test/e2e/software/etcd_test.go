//go:build integration

package software_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The election timeout keeps the leader on a busy machine.
const etcdServer = `exec $ETCD --name $IP --data-dir data --unsafe-no-fsync --log-level warn \
	--heartbeat-interval 300 --election-timeout 3000 --initial-cluster $MEMBERS \
	--listen-client-urls http://$IP:2379 --advertise-client-urls http://$IP:2379 \
	--listen-peer-urls http://$IP:2380 --initial-advertise-peer-urls http://$IP:2380`

const etcdctl = `export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$HOST:$PORT ETCDCTL_DIAL_TIMEOUT=20s ETCDCTL_COMMAND_TIMEOUT=20s
http() { path=$1; shift; curl -sS -w '%{http_code} %{content_type}\n' "$@" http://$HOST:$PORT$path; }
`

var etcdOperations = []operation{
	{"put and get", etcdctl + `etcdctl put $KEY $MARKER; etcdctl get $KEY`, `^OK\nkey\d+\n` + marker},
	{"transaction", etcdctl + `printf 'value("%s") = "%s"\n\nget %s\n\n\n' $KEY $MARKER $KEY | etcdctl txn`, `^SUCCESS`},
	{"large value", etcdctl + `
		seq 150000 >value; etcdctl put large <value
		etcdctl get large --print-value-only | head -n -1 | cmp - value; etcdctl del large`, `^OK\n1\n$`},
	{"error", etcdctl + `etcdctl get $KEY --rev 1000000 2>&1 | tail -n 1`, `required revision is a future revision`},
	{"lease", etcdctl + `
		lease=$(etcdctl lease grant 600 | cut -d ' ' -f 2)
		{ etcdctl put leased value --lease $lease; etcdctl lease keep-alive --once $lease; etcdctl lease revoke $lease
		} | sed s/$lease/ID/
		etcdctl get leased`, `^OK\nlease ID keepalived.*\nlease ID revoked\n$`},
	{"watch", etcdctl + `
		etcdctl watch $KEY --rev 1 >events &
		until grep -qs $MARKER events; do sleep 0.1; done
		etcdctl del $KEY
		until [ $(wc -l <events) = 6 ]; do sleep 0.1; done
		kill $!; cat events`, `(?s)PUT.*DELETE`},
	{"snapshot", etcdctl + `etcdctl snapshot save snapshot 2>log`, `^Snapshot saved`},
	{"every member", etcdctl + `etcdctl endpoint health --cluster 2>&1 | cut -d : -f 2,3`, `^(//IP:2379 is healthy\n){3}$`},
	{"HTTP /health", etcdctl + `http /health`, `"health":"true".*200`},
	// These paths have the shape of a gRPC method.
	{"HTTP /readyz/data_corruption", etcdctl + `http /readyz/data_corruption`, `^ok\n200`},
	{"HTTP /debug/vars", etcdctl + `http /debug/vars -o vars; grep -c raft.status vars`, `^200 application/json.*\n1`},
	{"HTTP /v3/watch", etcdctl + `
		curl -sSN -d '{"create_request": {"key": "YQ=="}}' http://$HOST:$PORT/v3/watch >events &
		until grep -qs created events; do sleep 0.1; done
		kill $!; grep -o '"created":true' events`, `^"created":true\n$`},
	{"HTTP /v3/kv/range", etcdctl + `http /v3/kv/range -d '{"key": "YQ=="}' -o response`, `^200 application/json`},
}

var etcdPorts = []corev1.ServicePort{{Name: "client", Port: 2379}, {Name: "peer", Port: 2380}}

// startEtcd starts a cluster, and returns its members once they are ready.
func (c *cluster) startEtcd(ids ...string) []*testbed.TLSPod {
	var members []*testbed.TLSPod
	var urls []string
	for _, id := range ids {
		p := c.startPod(id, etcdPorts, nil)
		members, urls = append(members, p), append(urls, fmt.Sprintf("%s=http://%[1]s:2380", p.IP))
	}
	headless := corev1.ServiceSpec{Ports: etcdPorts, ClusterIP: corev1.ClusterIPNone, PublishNotReadyAddresses: true}
	c.Expose("etcd-headless", headless, members...)
	for _, p := range members {
		c.serve(p, etcdServer, "ETCD="+harness.Tool(c.T, "etcd"), "MEMBERS="+strings.Join(urls, ","))
	}
	// No member is ready before all have joined the quorum.
	for _, p := range members {
		rig.Eventually(c.T, testbed.Timeout, func() error {
			if out := c.run(c.Network, "curl -sS -m 5 http://"+p.IP+":2379/health"); !strings.Contains(out, `"true"`) {
				return fmt.Errorf("%s is not healthy: %s", p.Pod.Name, out)
			}
			return nil
		})
	}
	for _, p := range members {
		p.SetReady()
	}
	return members
}

func TestEtcd(t *testing.T) {
	compareModes(t, []string{marker, "/raft/stream"}, func(c *cluster) {
		members := c.startEtcd("etcd-1-a", "etcd-1-b", "etcd-1-c")
		marked := []corev1.ServicePort{{Name: "client", Port: 2379, AppProtocol: testbed.Ptr("grpc")}}
		c.perform([]target{
			{name: "pod IP", ip: members[1].IP, port: 2379},
			{name: "ClusterIP", ip: c.Expose("etcd", corev1.ServiceSpec{Ports: etcdPorts}, members...), port: 2379},
		}, etcdOperations)
		ip := c.Expose("etcd-grpc", corev1.ServiceSpec{Ports: marked}, members...)
		c.perform([]target{{name: "ClusterIP with appProtocol grpc", ip: ip, port: 2379, grpc: true}}, etcdOperations)
	})
}
