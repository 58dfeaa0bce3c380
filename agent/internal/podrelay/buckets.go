package podrelay

import (
	"cmp"
	"crypto/sha256"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
)

// bucketCount is the number of parts of a list. A relay sends only the buckets that differ from
// those of its caller, so a further stream costs few bytes.
const bucketCount = 1024

// splitIntoBuckets puts all pods of a workload into one bucket, since they share most of their
// bytes and change together. Each bucket is sorted.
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

// digestOf returns the digest of a bucket, nil for an empty one. The hash is cryptographic: with a
// collision, a relay would get the vote of another relay for its own pods.
func digestOf(bucket []*podrecord.Pod) []byte {
	if len(bucket) == 0 {
		return nil
	}
	sum := sha256.Sum256(podrecord.Encode(bucket))
	return sum[:]
}
