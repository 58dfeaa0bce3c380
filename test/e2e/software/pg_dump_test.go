//go:build integration

package software_test

import (
	"flag"
	"fmt"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

var dumpMB = flag.Int("dump-mb", 10, "size of the PostgreSQL dump in MB; the full size is 200")

// Each row has a kilobyte. The checksum covers only the rows, because the rest of a dump can have a random key.
const (
	fillTable = psql + `sql -c "create unlogged table big as select repeat(md5(n::text), 32) from generate_series(1, $ROWS) n"`
	dumpTable = psql + `
		slowly() { while head -c 1000000 >part && test -s part; do cat part; sleep $PAUSE; done; }
		{ pg_dump --table big || echo pg_dump failed >&2; } | slowly | awk 'length == 1024' | cksum`
)

func TestPostgreSQLDumpIntoASlowPipeIsComplete(t *testing.T) {
	c := newCluster(t, strict, nil)
	c.scriptTimeout += time.Duration(*dumpMB) * time.Second
	db := c.deploy("postgres", corev1.ServicePort{Name: "tcp-postgresql", Port: 5432}, postgreSQLServer)
	c.waitForQueries(db)
	rows := 1000 * *dumpMB

	// The node's own connections are direct.
	filled := c.run(c.Network, fillTable, "HOST="+db.IP, "PORT=5432", fmt.Sprint("ROWS=", rows))
	want := c.run(c.Network, dumpTable, "HOST="+db.IP, "PORT=5432", "PAUSE=0")
	if !regexp.MustCompile(fmt.Sprintf(`^\d+ %d\n$`, 1025*rows)).MatchString(want) {
		t.Fatalf("the direct dump failed:\n%s%s", filled, want)
	}
	for _, to := range targetsOf(db) {
		c.waitRedirected(c.client, to)
		if got := c.run(c.client.Network, dumpTable, "HOST="+to.ip, "PORT=5432", "PAUSE=0.1"); got != want {
			t.Errorf("%s: the dump's checksum and size are %q, want %q", to.name, got, want)
		}
	}
	t.Log("checksum and size:", want)
}
