package redirect

import "fmt"

// TLSPod is a pod whose sidecar uses mTLS. Its connections stay redirected while no agent is running.
type TLSPod struct {
	// ID is a caller-chosen identifier, which lets a later process find the pod's network namespace.
	ID uint64
	// Strict makes connections fail instead of bypassing the sidecar: with ECONNREFUSED while the sidecar is not
	// listening, and with EPERM if the socket cannot reach loopback.
	Strict bool
	// Protected does not affect redirection. It tells a later process that the pod refuses inbound plaintext.
	Protected bool
}

// SetTLS marks the network namespace with the given cookie as an mTLS pod. The mark takes effect only while
// [Redirector.Allow] has enabled the namespace.
func (r *Redirector) SetTLS(cookie uint64, pod TLSPod) error {
	value := redirectTlsPod{Id: pod.ID, Strict: flag(pod.Strict), IsProtected: flag(pod.Protected)}
	if err := r.maps[redirectMapTlsPods].Put(cookie, value); err != nil {
		return fmt.Errorf("failed to mark an mTLS pod: %w", err)
	}
	return nil
}

// RemoveTLS removes the mark of [Redirector.SetTLS].
func (r *Redirector) RemoveTLS(cookie uint64) error {
	if err := deleteKey(r.maps[redirectMapTlsPods], cookie); err != nil {
		return fmt.Errorf("failed to unmark an mTLS pod: %w", err)
	}
	return nil
}

// TLSPods returns the mTLS pods by cookie, including those marked by an earlier process.
func (r *Redirector) TLSPods() (map[uint64]TLSPod, error) {
	pods := map[uint64]TLSPod{}
	var cookie uint64
	var value redirectTlsPod
	it := r.maps[redirectMapTlsPods].Iterate()
	for it.Next(&cookie, &value) {
		pods[cookie] = TLSPod{ID: value.Id, Strict: value.Strict != 0, Protected: value.IsProtected != 0}
	}
	if err := it.Err(); err != nil {
		return nil, fmt.Errorf("failed to list mTLS pods: %w", err)
	}
	return pods, nil
}
