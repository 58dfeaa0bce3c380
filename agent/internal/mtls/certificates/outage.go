package certificates

import (
	"encoding/json"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

// savedOutage is the content of [statedir.ControllerOutage], which exists only while the controller is down.
type savedOutage struct {
	Begin    time.Time     `json:"begin"`
	Lifetime time.Duration `json:"lifetime"`
}

func decodeOutage(data []byte) (savedOutage, error) { return statedir.DecodeJSON[savedOutage](data, 0) }

// KeepOutageIn persists controller outages in dir, and resumes one that an earlier agent saved. Call it before
// [Issuer.Run].
func (i *Issuer) KeepOutageIn(dir string) {
	i.file = statedir.New(dir, statedir.ControllerOutage, decodeOutage, i.log)
	saved, err := i.file.Load()
	_ = i.file.LogIfSetAside(err) // the checkpoint component reports an unusable directory
	if !saved.Begin.IsZero() {
		i.outageBegin, i.trust.Lifetime, i.failures = saved.Begin, saved.Lifetime, outageFailures
	}
}

// saveOutage writes the file during an outage, and removes it otherwise.
func (i *Issuer) saveOutage() {
	i.mu.Lock()
	saved, isDown := savedOutage{i.outageBegin, i.trust.Lifetime}, i.failures >= outageFailures
	i.mu.Unlock()
	// After an error, the next poll tries again. The checkpoint component reports an unusable directory.
	if !isDown {
		_ = i.file.Delete()
	} else if stored, err := i.file.Load(); i.file.LogIfSetAside(err) == nil && stored.Begin.IsZero() {
		if data, err := json.Marshal(saved); err == nil {
			_ = i.file.Write(data)
		}
	}
}
