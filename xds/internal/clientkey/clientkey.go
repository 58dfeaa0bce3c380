// Package clientkey lets a cluster that many clients share contain a value that differs per client.
//
// The cluster is published with [Marker], which the xDS server replaces as it sends the cluster. A client's key never
// changes, so the cluster's version still identifies its content for that client.
package clientkey

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
)

// Marker stands for the client's key in a string field. No resource name, header name or node id can contain it.
const Marker = "<the client key>"

// Replace returns a copy of encoded resources with the key of the given node id in place of each [Marker]. The key has
// the marker's length, so the encoding stays valid. All agents and releases must compute the same key.
func Replace(encoded []byte, node string) []byte {
	sum := sha256.Sum256([]byte(node))
	return bytes.ReplaceAll(encoded, []byte(Marker), hex.AppendEncode(nil, sum[:len(Marker)/2]))
}
