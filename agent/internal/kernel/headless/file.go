package headless

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	fileVersion = 1
	// saveInterval is short, because the next agent cannot learn about a pod that is gone by then.
	saveInterval = time.Second
)

type savedMembers struct {
	Version  int            `json:"version"`
	Series   uint32         `json:"series"`
	Services []savedService `json:"headlessServices"`
}

type savedService struct {
	Namespace  string               `json:"namespace"`
	Name       string               `json:"name"`
	IsBalanced bool                 `json:"balanced"`
	Members    []redirection.Member `json:"members"`
}

func newFile(dir string, log *slog.Logger) *statedir.File[savedMembers] {
	return statedir.New(dir, statedir.HeadlessMembers, decodeFile, log)
}

func decodeFile(data []byte) (savedMembers, error) {
	saved, err := statedir.DecodeJSON[savedMembers](data, fileVersion)
	if err != nil {
		return savedMembers{}, err
	}
	if saved.Services == nil { // other state files have the same version
		return savedMembers{}, errors.New("the file has no headless Services")
	}
	isInvalid := func(m redirection.Member) bool { return !m.Number.Is4() || !m.Number.IsLoopback() || !m.Addr.IsValid() }
	for _, s := range saved.Services {
		if slices.ContainsFunc(s.Members, isInvalid) {
			return savedMembers{}, errors.New("a member has an invalid address")
		}
	}
	return saved, nil
}

// Load replaces the members with those that an earlier agent saved in the state directory, if there are any. They count as
// departed until [Members.Update] lists them.
func (ms *Members) Load(dir string) error {
	saved, err := newFile(dir, nil).Load()
	if len(saved.Services) == 0 {
		return err
	}
	ms.SetSeries(saved.Series)
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for _, from := range saved.Services {
		name := nodecache.Name{Namespace: from.Namespace, Name: from.Name}
		s := ms.ensure(name)
		*s = service{isBalanced: from.IsBalanced}
		for _, m := range from.Members {
			s.departed = append(s.departed, departed{m, time.Now()})
		}
		ms.markChanged(name)
	}
	return nil
}

// Keep periodically saves changes to the state directory, and saves once more when ctx is canceled.
func (ms *Members) Keep(ctx context.Context, dir string, log *slog.Logger) {
	version := func() uint64 {
		ms.mu.Lock()
		defer ms.mu.Unlock()
		return ms.version
	}
	file := newFile(dir, log)
	save := func() error {
		data, err := json.Marshal(ms.saved())
		if err != nil {
			return err
		}
		return file.Write(data)
	}
	statedir.SavePeriodically(ctx, saveInterval, version, save, func(err error) {
		log.Warn("failed to save the pods of headless Services", "error", err)
	})
}

func (ms *Members) saved() savedMembers {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	saved := savedMembers{Version: fileVersion, Series: ms.series, Services: []savedService{}}
	for name, s := range ms.services {
		if h := s.numbered(); h != nil {
			saved.Services = append(saved.Services, savedService{name.Namespace, name.Name, h.IsBalanced, h.Members})
		}
	}
	return saved
}
