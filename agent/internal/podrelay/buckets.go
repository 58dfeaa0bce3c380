package podrelay

import (
	"cmp"
	"crypto/sha256"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
)

// bucketCount is the number of buckets in a pod list. A relay sends only the buckets that differ from the caller's, so
// additional streams are cheap.
const bucketCount = 1024

// splitIntoBuckets divides pods into sorted buckets. A workload's pods share a bucket, because they have most bytes in
// common and change together.
func splitIntoBuckets(pods []*podrecord.Pod) [][]*podrecord.Pod {
	buckets := make([][]*podrecord.Pod, bucketCount)
	var name []byte
	for _, p := range pods {
		name = append(append(name[:0], p.Namespace...), p.Workload.Name...)
		i := crc32.ChecksumIEEE(name) % bucketCount
		buckets[i] = append(buckets[i], p)
	}
	for _, b := range buckets {
		slices.SortFunc(b, func(p, q *podrecord.Pod) int {
			return cmp.Or(strings.Compare(p.Name, q.Name), strings.Compare(p.Namespace, q.Namespace))
		})
	}
	return buckets
}

// digestOf returns a bucket's digest, or nil if it is empty. The hash is cryptographic, because a collision would let
// one relay obtain another relay's vote for its own pods.
func digestOf(bucket []*podrecord.Pod) []byte {
	if len(bucket) == 0 {
		return nil
	}
	sum := sha256.Sum256(podrecord.Encode(bucket))
	return sum[:]
}
