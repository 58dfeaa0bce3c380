//go:build integration

package software_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// PostgreSQL refuses to run as root. In a user namespace it has another UID, and can still read the tool cache.
const postgreSQLServer = `
nobody="unshare --map-user=65534 --map-group=65534"
echo secret >password
$nobody initdb --no-sync --no-locale --auth scram-sha-256 --username app --pwfile password data
echo host all all all scram-sha-256 >>data/pg_hba.conf
echo host replication all all scram-sha-256 >>data/pg_hba.conf
exec $nobody postgres -D data -h $IP -p $PORT -k "" -F -c jit=off`

const psql = `export PGHOST=$HOST PGPORT=$PORT PGUSER=app PGPASSWORD=secret PGDATABASE=postgres
sql() { psql --no-psqlrc --no-align --tuples-only "$@"; }
`

var postgreSQLOperations = []operation{
	{"query", psql + `sql -c "select '$MARKER'"`, marker},
	{"no TLS request first", psql + `PGSSLMODE=disable sql -c "select 6 * 7"`, `^42\n$`},
	{"wrong password", psql + `PGPASSWORD=wrong sql -c "select 1"`, `password authentication failed`},
	{"SQL error", psql + `sql -c "select 1 / 0"`, `division by zero`},
	{"copy in", psql + `seq 200000 | sql -c "create table $KEY (n int)" -c "copy $KEY from stdin"`, `COPY 200000`},
	{"copy out", psql + `sql -c "copy $KEY to stdout" >rows; seq 200000 | cmp - rows; echo equal`, `^equal\n$`},
	{"transaction", psql + `sql -c begin -c "delete from $KEY" -c rollback -c "select count(*) from $KEY"`, `\n200000\n$`},
	{"notification", psql + `sql -c "listen news" -c "notify news, 'hello'" | sed 's/PID.*//'`, `with payload "hello"`},
	// The cancellation is a second connection, which the client closes after 16 bytes.
	{"cancellation", psql + `
		psql --no-psqlrc -c "select pg_sleep(60)" 2>error &
		until sql -c "select wait_event from pg_stat_activity" | grep -q PgSleep; do sleep 0.1; done
		kill -INT $!; wait; cat error`, `canceling statement due to user request`},
	{"server closes", psql + `sql -c "select pg_terminate_backend(pg_backend_pid())"`, `administrator command`},
	{"prepared statements", psql + `
		echo "select 1" >script
		pgbench --no-vacuum --file script --protocol prepared --client 8 --transactions 50 | grep processed`, `400/400`},
	{"replication protocol", psql + `sql -d replication=true -c IDENTIFY_SYSTEM | cut -d '|' -f 2`, `^1\n$`},
}

func TestPostgreSQL(t *testing.T) {
	compareModes(t, []string{marker, "SCRAM-SHA-256"}, func(c *cluster) {
		servers := []server{
			c.deploy("postgres", corev1.ServicePort{Name: "tcp-postgresql", Port: 5432}, postgreSQLServer),
			c.deploy("cockroach", corev1.ServicePort{Name: "grpc", Port: 26257}, postgreSQLServer),
		}
		for _, s := range servers {
			c.waitForQueries(s)
		}
		c.perform(targetsOf(servers...), postgreSQLOperations)
	})
}

// waitForQueries waits for PostgreSQL, which listens before it accepts queries.
func (c *cluster) waitForQueries(s server) {
	rig.Eventually(c.T, testbed.Timeout, func() error {
		out := c.run(s.Network, fmt.Sprintf("pg_isready -h %s -p %d", s.IP, s.byPodIP.port))
		if !strings.Contains(out, "accepting") {
			return fmt.Errorf("pg_isready: %s", out)
		}
		return nil
	})
}
