//go:build ignore

// Reads the cgroup of a socket. The program is never attached: the agent puts a socket into the map "subject" and
// runs the program with BPF_PROG_TEST_RUN. UAPI only.

#include "../words.h"

// Levels of the cgroup hierarchy that are reported. A pod's cgroup is at level 3 on most nodes, and at about level 7
// on a node that is a container.
#define LEVELS 16

// The IDs of a cgroup's ancestors and of the cgroup, from the root. Unused levels are 0.
struct lineage {
	__u64 ids[LEVELS];
};

struct {
	__uint(type, BPF_MAP_TYPE_SOCKMAP);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32);
} subject SEC(".maps");

// The results. The kernel frees each together with its socket.
struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct lineage);
} lineages SEC(".maps");

SEC("cgroup_skb/ingress")
int read_cgroup(struct __sk_buff *skb)
{
	struct bpf_sock *sk = array_element(&subject, 0);
	struct lineage *lineage;

	if (!sk)
		return 0;
	lineage = bpf_sk_storage_get(&lineages, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (lineage) {
#pragma unroll
		for (int level = 0; level < LEVELS; level++)
			lineage->ids[level] = bpf_sk_ancestor_cgroup_id(sk, level);
	}
	bpf_sk_release(sk);
	return 0;
}

char _license[] SEC("license") = "Apache-2.0";
