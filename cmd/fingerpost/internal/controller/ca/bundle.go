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
	// syncLag is how long a controller may go on with a CA after another controller has published that it stopped.
	syncLag = 5 * time.Minute
	// maxAuthorities bounds the bundle. A Secret that changes all the time removes the oldest CA early.
	maxAuthorities = 8
	// timesAnnotation is on the ConfigMap of the controller's namespace: fingerprints of CAs with their times.
	timesAnnotation = "fingerpost.dev/ca-times"
	// progressAnnotation has their progress. It is apart, since older controllers drop unknown fields of the times.
	progressAnnotation = "fingerpost.dev/ca-progress"
)

// bundle is the CAs that clients trust. The first one is in the Secret, the others were before.
type bundle []trusted

type trusted struct {
	certificate *x509.Certificate
	times
	progress
}

type times struct {
	Published time.Time `json:"published,omitzero"` // zero: there was no other CA, so it may sign at once
	Replaced  time.Time `json:"replaced,omitzero"`  // when the Secret had another one; zero for the first
}

// progress is where a CA is in a rotation.
type progress struct {
	Pending   bool          `json:"pending,omitempty"`   // the CA has never signed, and waits for agents
	Confirmed []string      `json:"confirmed,omitempty"` // while pending: the agents that have it, by agentKey, sorted
	Lifetime  time.Duration `json:"lifetime,omitempty"`  // the longest of the certificates that it signs for pods
	Stopped   time.Time     `json:"stopped,omitzero"`    // when a later CA began to sign
}

// signsFrom returns when the CA may sign at the earliest.
func (t times) signsFrom(delay time.Duration) time.Time {
	if t.Published.IsZero() {
		return t.Published
	}
	return t.Published.Add(delay)
}

// firstSigns reports whether the first CA signs. Once the previous CA has stopped, a longer delay changes nothing.
func (b bundle) firstSigns(now time.Time, delay time.Duration) bool {
	return !b[0].Pending && (b.previous() == nil || !now.Before(b[0].signsFrom(delay)))
}

// isOver reports whether all certificates of a replaced CA have expired.
func (t *trusted) isOver(now time.Time) bool {
	return now.After(t.certificate.NotAfter) ||
		!t.Stopped.IsZero() && now.After(t.Stopped.Add(syncLag+max(t.Lifetime, certificateLifetime)+clockSkew))
}

// previous returns the CA that signs until the first one does, or nil.
func (b bundle) previous() *trusted {
	for i := 1; i < len(b); i++ {
		if !b[i].Pending && b[i].Stopped.IsZero() {
			return &b[i]
		}
	}
	return nil
}

// parseBundle reads the ConfigMap. A CA without times was added by hand, or its times were removed.
func parseBundle(text string, annotations map[string]string) (b bundle) {
	allTimes, allProgress := map[string]times{}, map[string]progress{}
	// Without the annotations the CAs are kept as long as new ones.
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
		encoded, _ := json.Marshal(value) // texts, numbers and times
		changed = changed || m.Annotations[key] != string(encoded)
		metav1.SetMetaDataAnnotation(m, key, string(encoded))
	}
	return changed
}

// with returns the bundle after the Secret was found to have the CA.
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
		if !t.isOver(now) && !slices.ContainsFunc(next, func(o trusted) bool { return o.certificate.Equal(t.certificate) }) {
			next = append(next, t)
		}
	}
	slices.SortStableFunc(next[1:], func(a, b trusted) int { return b.Replaced.Compare(a.Replaced) })
	if len(next) > maxAuthorities { // no certificate needs a CA that has never signed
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
