// Package bpf has what the agent learns from the kernel and does in it, in one package each:
// identity (the pod at the other end of a connection to the agent), path (the route to a pod),
// observe (TCP connections and retransmissions by destination), redirect (plain gRPC
// connections of a pod go to its sidecar), strict (plaintext of strict pods is dropped) and
// origin (who opened a TCP connection to the agent). Each part is optional on a node: it works, or is off
// for a reason that the agent names. ADS depends on none of them.
//
// Every program loads with only CAP_BPF and CAP_NET_ADMIN; words.h has the rules for that.
package bpf
