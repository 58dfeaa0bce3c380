package certificates

import "crypto/subtle"

// IsTokenOf reports whether the controller accepted the token for a connected sidecar of the pod (NAMESPACE/NAME). This
// authenticates the sidecar's other streams when the kernel cannot.
func (i *Issuer) IsTokenOf(pod, token string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	for r := range i.rotators {
		if r.pod == pod && r.state.Certificate != nil && subtle.ConstantTimeCompare([]byte(r.token), []byte(token)) == 1 {
			return true
		}
	}
	return false
}
