package annotations

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// Peer is the annotation with which an agent publishes its peer port and key fingerprint on its own pod. See
// [ParsePeer].
const Peer = prefix + "peer"

const keyPrefix = "sha256:"

// MaxPeer is the maximum number of bytes retained from a [Peer] annotation. The limit is needed because any pod can
// carry the annotation.
const MaxPeer = len("65535 ") + len(keyPrefix) + 2*sha256.Size

// ParsePeer parses a [Peer] annotation: a port and the SHA-256 fingerprint of the server's key, such as "9642
// sha256:<64 hexadecimal digits>". The key is empty if the annotation has only a port, in which case certificates
// identify the agent. Fields after the key are reserved for later releases and ignored.
func ParsePeer(text string) (port uint16, key string, err error) {
	number, rest, keyed := strings.Cut(text, " ")
	key, _, _ = strings.Cut(rest, " ")
	n, err := strconv.ParseUint(number, 10, 16)
	if err != nil || n == 0 {
		return 0, "", fmt.Errorf("invalid %s %q: must be a port, such as 9642, followed by %s<64 hexadecimal digits>", Peer, text, keyPrefix)
	}
	if !keyed {
		return uint16(n), "", nil
	}
	digits, prefixed := strings.CutPrefix(key, keyPrefix)
	if sum, err := hex.DecodeString(digits); !prefixed || err != nil || len(sum) != sha256.Size || digits != strings.ToLower(digits) {
		return 0, "", fmt.Errorf("invalid %s %q: key must be %s<64 lowercase hexadecimal digits>", Peer, text, keyPrefix)
	}
	return uint16(n), key, nil
}

// FormatPeer is the inverse of [ParsePeer]. The key can be empty.
func FormatPeer(port uint16, key string) string {
	return strings.TrimSuffix(fmt.Sprintf("%d %s", port, key), " ")
}

// BootstrapVersion is the annotation in the agents' pod template that has the latest bootstrap version they serve.
// Only agents of v0.7.0 read it: they open no tunnels to a node whose agent lacks it.
const BootstrapVersion = prefix + "bootstrap-version"
