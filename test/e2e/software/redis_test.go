//go:build integration

package software_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

const redisServer = `exec redis-server --bind $IP --port $PORT --protected-mode no --save "" --repl-diskless-sync-delay 0`

const redisCLI = `redis() { redis-cli -h $HOST -p $PORT "$@"; }
`

var redisOperations = []operation{
	{"set and get", redisCLI + `redis set $KEY $MARKER; redis get $KEY`, `^OK\n` + marker},
	{"RESP3", redisCLI + `redis -3 hset $KEY-hash field value; redis -3 hgetall $KEY-hash`, `field.value`},
	{"error", redisCLI + `redis incr $KEY`, `not an integer`},
	{"large value", redisCLI + `
		seq 500000 >value; redis -x set $KEY <value
		redis get $KEY | head -n -1 | cmp - value`, `^OK\n$`},
	{"transaction", redisCLI + `printf 'multi\nincr %s\nincr %s\nexec\n' $KEY-n $KEY-n | redis`, `QUEUED\n1\n2\n$`},
	{"pipeline", redisCLI + `seq 20000 | sed "s/^/RPUSH $KEY-list /" | redis --pipe`, `errors: 0, replies: 20000`},
	// Inline commands resemble the request line of HTTP.
	{"inline PING", redisCLI + `printf 'PING\r\n' | redis --pipe`, `errors: 0, replies: 1`},
	{"inline GET", redisCLI + `printf 'GET missing\r\n' | redis --pipe`, `errors: 0, replies: 1`},
	{"inline GET of a path", redisCLI + `printf 'GET /missing\r\n' | redis --pipe`, `errors: 0, replies: 1`},
	{"blocking pop", redisCLI + `
		redis blpop $KEY-queue 60 >popped &
		until redis info clients | grep -q ^blocked_clients:1; do sleep 0.1; done
		redis rpush $KEY-queue job; wait; cat popped`, `-queue\njob\n$`},
	{"subscription that the server closes", redisCLI + `
		redis subscribe $KEY >messages 2>&1 &
		until [ "$(redis publish $KEY hello)" = 1 ]; do sleep 0.1; done
		redis client kill type pubsub; wait; cat messages`, `(?s)hello\n.*Server closed the connection`},
	{"replication", redisCLI + `redis --rdb dump 2>log; redis-check-rdb dump | grep -o 'RDB looks OK'`, `^RDB looks OK\n$`},
	{"many connections", `redis-benchmark -h $HOST -p $PORT -c 50 -n 1000 -t ping | grep -o '1000 requests completed'`,
		`^(1000 requests completed\n){2}$`},
}

func TestRedis(t *testing.T) {
	compareModes(t, []string{marker, "RPUSH"}, func(c *cluster) {
		c.perform(targetsOf(
			c.deploy("redis", corev1.ServicePort{Name: "tcp-redis", Port: 6379}, redisServer),
			c.deploy("mixed", corev1.ServicePort{Name: "grpc", Port: 9000}, redisServer),
		), redisOperations)
	})
}
