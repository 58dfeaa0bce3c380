//go:build ignore

// Terminates a pod's TCP connection as if its peer had reset it. UAPI only.
//
// The agent runs this program with BPF_PROG_TEST_RUN. The input is an Ethernet frame with an RST from the peer to the
// pod. The program fills in the sequence numbers from the pod's socket, which accepts an RST only with the next
// expected sequence number.

#include <linux/if_ether.h>
#include <linux/in.h>

#include "../words.h"

// Return values.
#define NO_SOCKET 0
#define OPEN 1
#define SENT 2
#define NOT_SENT 3
#define LISTENER 4

// The programs' arguments, in __sk_buff.cb.
#define NETWORK 0 // ID of the pod's network namespace, as seen from the host
#define LINK 1	  // index of the host's link to the pod; 0 sends nothing
#define EXPECTED 2 // the counter that ACTION compares, at the last lookup
#define ACTION 3
#define PORT 2 // search: the local port to try next
#define FOUND 3 // search: not 0 if PORT has a connection

// Actions, as in reset.go. The last two make the pod reset the peer too.
#define RESET_IF_SILENT 1 // unless the socket has received a segment
#define ABORT 2
#define ABORT_IF_IDLE 3 // unless the socket has sent data

// Further results of a lookup, in __sk_buff.cb.
#define SND_UNA 0
#define SND_NXT 1
#define SEGMENTS 2
#define RCV_NXT 3

// Offsets in the packet. Its IP header has no options.
#define SOURCE4 (ETH_HLEN + 12)
#define TCP4 (ETH_HLEN + 20)
#define SOURCE6 (ETH_HLEN + 8)
#define TCP6 (ETH_HLEN + 40)

#define SEQUENCE 4
#define FLAGS 12 // with the header length
#define CHECKSUM 16

#define RST_ACK bpf_htons(0x5014)
#define ONLY_ACK bpf_htons(0x5010)

SEC("tc")
int reset(struct __sk_buff *skb)
{
	__u32 network = skb->cb[NETWORK], link = skb->cb[LINK], expected = skb->cb[EXPECTED], action = skb->cb[ACTION];
	__u32 ip4 = skb->protocol == bpf_htons(ETH_P_IP);
	__u32 tcp = ip4 ? TCP4 : TCP6, state, segments, sent;
	__u64 seq_ack, flags = ONLY_ACK;
	STACK_BUFFER(struct bpf_sock_tuple, tuple);
	struct bpf_tcp_sock *t;
	struct bpf_sock *sk;

	if (ip4) {
		if (bpf_skb_load_bytes(skb, SOURCE4, &tuple->ipv4, sizeof(tuple->ipv4)))
			return NO_SOCKET;
		sk = bpf_sk_lookup_tcp(skb, tuple, sizeof(tuple->ipv4), network, 0);
	} else {
		if (bpf_skb_load_bytes(skb, SOURCE6, &tuple->ipv6, sizeof(tuple->ipv6)))
			return NO_SOCKET;
		sk = bpf_sk_lookup_tcp(skb, tuple, sizeof(tuple->ipv6), network, 0);
	}
	if (!sk)
		return NO_SOCKET;
	state = sk->state;
	t = bpf_tcp_sock(sk);
	// If the connection does not exist, the lookup may return a listener on the pod's port.
	if (!t || state == BPF_TCP_LISTEN || state == BPF_TCP_CLOSE) {
		bpf_sk_release(sk);
		return state == BPF_TCP_LISTEN ? LISTENER : NO_SOCKET;
	}
	// The acknowledgment number is needed for a socket that is still connecting.
	seq_ack = word(bpf_htonl(t->rcv_nxt), bpf_htonl(t->snd_nxt));
	segments = t->segs_in;
	sent = t->snd_nxt;
	skb->cb[SND_UNA] = t->snd_una;
	skb->cb[SND_NXT] = sent;
	skb->cb[RCV_NXT] = t->rcv_nxt;
	bpf_sk_release(sk);

	skb->cb[SEGMENTS] = segments;
	if (!link || (action == RESET_IF_SILENT && segments != expected) || (action == ABORT_IF_IDLE && sent != expected))
		return OPEN;
	if (bpf_skb_store_bytes(skb, tcp + SEQUENCE, &seq_ack, sizeof(seq_ack), 0) ||
	    bpf_l4_csum_replace(skb, tcp + CHECKSUM, 0, (__u32)seq_ack, 4) ||
	    bpf_l4_csum_replace(skb, tcp + CHECKSUM, 0, seq_ack >> 32, 4) || bpf_clone_redirect(skb, link, 0))
		return NOT_SENT;
	if (action == RESET_IF_SILENT)
		return SENT;
	// The pod now has no socket, so its kernel responds to an ACK with an RST, which takes the usual path to the peer.
	if (bpf_skb_store_bytes(skb, tcp + FLAGS, &flags, 2, 0) ||
	    bpf_l4_csum_replace(skb, tcp + CHECKSUM, RST_ACK, ONLY_ACK, 2) || bpf_clone_redirect(skb, link, 0))
		return NOT_SENT;
	return SENT;
}

// Tries one local port for a connection between the frame's addresses. A test run repeats the program with the same
// __sk_buff.cb, which replaces a loop that the verifier would have to follow.
SEC("tc")
int search(struct __sk_buff *skb)
{
	__u32 network = skb->cb[NETWORK], port = skb->cb[PORT], state;
	struct bpf_sock *sk;

	if (skb->cb[FOUND])
		return 0;
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		__u64 tuple[2] = {};

		bpf_skb_load_bytes(skb, SOURCE4, tuple, TUPLE4_SIZE);
		*(volatile __u64 *)&tuple[1] = half_word(tuple[1], bpf_htons(port));
		sk = bpf_skc_lookup_tcp(skb, (void *)tuple, TUPLE4_SIZE, network, 0);
	} else {
		__u64 tuple[5] = {};

		bpf_skb_load_bytes(skb, SOURCE6, tuple, TUPLE6_SIZE);
		*(volatile __u64 *)&tuple[4] = half_word(tuple[4], bpf_htons(port));
		sk = bpf_skc_lookup_tcp(skb, (void *)tuple, TUPLE6_SIZE, network, 0);
	}
	if (sk) {
		state = sk->state;
		bpf_sk_release(sk);
		if (state != BPF_TCP_LISTEN && state != BPF_TCP_TIME_WAIT) {
			skb->cb[FOUND] = 1;
			return 0;
		}
	}
	skb->cb[PORT] = port + 1;
	return 0;
}

// Delivers the frame to the host as if the pod had sent it, so that the network plugin translates and forwards it.
SEC("tc")
int send_as_pod(struct __sk_buff *skb)
{
	return bpf_clone_redirect(skb, skb->cb[LINK], BPF_F_INGRESS) ? NOT_SENT : SENT;
}

// No GPL-only helpers are called.
char _license[] SEC("license") = "Apache-2.0";
