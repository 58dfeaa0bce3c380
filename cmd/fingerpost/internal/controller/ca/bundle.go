package ca

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"math/big"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// syncLag is how long a controller may keep signing with a CA after another controller has marked it as stopped.
	syncLag = 5 * time.Minute
	// maxAuthorities limits the bundle's size. If the Secret changes very often, the oldest CA is dropped early.
	maxAuthorities = 8
	// timesAnnotation maps CA fingerprints to their times. It is set on the ConfigMap in the controller's namespace.
	timesAnnotation = "fingerpost.dev/ca-times"
	// progressAnnotation maps CA fingerprints to their rotation progress. It is set next to timesAnnotation.
	progressAnnotation = "fingerpost.dev/ca-progress"
)

// bundle lists the trusted CAs: the one in the Secret, followed by its predecessors.
type bundle []trusted

type trusted struct {
	certificate *x509.Certificate
	times
	progress
}

type times struct {
	Published time.Time `json:"published,omitzero"` // zero for the initial CA, which may sign immediately
	Replaced  time.Time `json:"replaced,omitzero"`  // when the Secret got another CA; zero for the current CA
}

// progress is a CA's rotation state.
type progress struct {
	Pending   bool          `json:"pending,omitempty"`   // the CA has never signed and is waiting for agents
	Confirmed []string      `json:"confirmed,omitempty"` // while pending: sorted agentKeys of the agents that trust it
	Lifetime  time.Duration `json:"lifetime,omitempty"`  // longest lifetime of the pod certificates that it signs
	Stopped   time.Time     `json:"stopped,omitzero"`    // when a successor started signing
}

// signsFrom returns the earliest time at which the CA may sign.
func (t times) signsFrom(delay time.Duration) time.Time {
	if t.Published.IsZero() {
		return t.Published
	}
	return t.Published.Add(delay)
}

// firstSigns reports whether the first CA is the active signer. Once the previous CA has stopped, increasing the delay
// has no effect.
func (b bundle) firstSigns(now time.Time, delay time.Duration) bool {
	return !b[0].Pending && (b.previous() == nil || !now.Before(b[0].signsFrom(delay)))
}

// isExpired reports whether all certificates of a replaced CA have expired.
func (t *trusted) isExpired(now time.Time) bool {
	return now.After(t.certificate.NotAfter) ||
		!t.Stopped.IsZero() && now.After(t.Stopped.Add(syncLag+max(t.Lifetime, certificateLifetime)+clockSkew))
}

// previous returns the CA that signs until the first CA takes over, or nil.
func (b bundle) previous() *trusted {
	for i := 1; i < len(b); i++ {
		if !b[i].Pending && b[i].Stopped.IsZero() {
			return &b[i]
		}
	}
	return nil
}

// parseBundle parses the ConfigMap. A CA has no times if it was added manually or its annotation was removed.
func parseBundle(text string, annotations map[string]string) (b bundle) {
	allTimes, allProgress := map[string]times{}, map[string]progress{}
	// If the annotations are missing or invalid, the CAs are retained as if they were new.
	_ = json.Unmarshal([]byte(annotations[timesAnnotation]), &allTimes)
	_ = json.Unmarshal([]byte(annotations[progressAnnotation]), &allProgress)
	for _, c := range decodePEM([]byte(text)) {
		b = append(b, trusted{c, allTimes[fingerprint(c)], allProgress[fingerprint(c)]})
	}
	return b
}

// encode returns the certificates as PEM.
func (b bundle) encode() (text []byte) {
	for _, t := range b {
		text = append(text, encodePEM(t.certificate.Raw)...)
	}
	return text
}

// annotate sets the annotations that parseBundle reads, and reports whether they have changed.
func (b bundle) annotate(m *metav1.ObjectMeta) (changed bool) {
	allTimes, allProgress := map[string]times{}, map[string]progress{}
	for _, t := range b {
		name := fingerprint(t.certificate)
		allTimes[name], allProgress[name] = t.times, t.progress
	}
	for key, value := range map[string]any{timesAnnotation: allTimes, progressAnnotation: allProgress} {
		encoded, _ := json.Marshal(value) // cannot fail for strings, numbers and times
		changed = changed || m.Annotations[key] != string(encoded)
		metav1.SetMetaDataAnnotation(m, key, string(encoded))
	}
	return changed
}

// with returns the bundle with current, the CA found in the Secret, in first position.
func (b bundle) with(current *x509.Certificate, now time.Time) bundle {
	first := trusted{certificate: current}
	if len(b) > 0 {
		first.Published, first.Pending = now.UTC().Truncate(time.Second), true
	}
	next := bundle{first}
	for _, t := range b {
		if t.certificate.Equal(current) {
			t.Replaced, t.Stopped = time.Time{}, time.Time{}
			next[0] = t
			continue
		}
		t.Confirmed = nil
		if t.Replaced.IsZero() {
			t.Replaced = now.UTC().Truncate(time.Second)
		}
		if !t.isExpired(now) && !slices.ContainsFunc(next, func(o trusted) bool { return o.certificate.Equal(t.certificate) }) {
			next = append(next, t)
		}
	}
	slices.SortStableFunc(next[1:], func(a, b trusted) int { return b.Replaced.Compare(a.Replaced) })
	if len(next) > maxAuthorities { // no certificate depends on a CA that has never signed
		next = append(next[:1], slices.DeleteFunc(next[1:], func(t trusted) bool { return t.Pending })...)
	}
	return next[:min(len(next), maxAuthorities)]
}

func (b bundle) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, t := range b {
		pool.AddCert(t.certificate)
	}
	return pool
}

func newSerialNumber() *big.Int {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // never fails
	b[0] = b[0]&0x7f | 0x40
	return new(big.Int).SetBytes(b)
}
