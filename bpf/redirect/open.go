package redirect

import (
	"errors"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

// Open attaches the programs, or replaces the running ones, and loads the contents of their maps. Errors are of type
// [Unavailable]. On failure, the previous programs keep running.
func Open(o Options) (*Redirector, error) { return open(o, loadRedirect) }

func open(o Options, load func() (*ebpf.CollectionSpec, error)) (_ *Redirector, err error) {
	r, err := lock(o)
	if err != nil {
		return nil, err
	}
	o = r.options
	defer func() {
		if err != nil {
			r.Close()
		}
	}()
	spec, err := load()
	if err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	if err := spec.Variables[redirectVarCapturePort].Set(o.Port); err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	pinned, compatible, err := r.pins.maps(spec)
	if ReasonOf(err) == Denied {
		r.renumbered = true
		o.Log.Warn("failed to open the previous agent's eBPF maps; replacing them, which drains redirected connections. "+
			"With SELinux, set agent.seLinuxType=spc_t in the Helm values", "error", err)
	} else if err != nil {
		return nil, err
	}
	defer closeAll(pinned) // the collection has its own descriptors
	coll, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: compatible})
	if err != nil {
		if log := cgroup.VerifierLog(err); log != "" {
			o.Log.Debug("the eBPF verifier rejected a redirection program", "log", log)
		}
		return nil, unavailable(Kernel, "%w", cgroup.NotLoaded(err, "Linux 5.8"))
	}
	defer closeAll(coll.Programs)
	r.maps = coll.Maps
	created := map[string]*ebpf.Map{}
	for _, name := range pinnedMaps {
		if compatible[name] == nil {
			created[name] = coll.Maps[name]
		}
	}
	if err := copyMaps(pinned, created); err != nil {
		return nil, unavailable(Kernel, "failed to copy the old maps: %w", err)
	}
	if err = r.readNumbers(coll.Maps); err != nil {
		return nil, unavailable(Kernel, "failed to read destination numbers: %w", err)
	}
	if err := r.readDetected(); err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	// The programs redirect as soon as they are attached.
	if err := errors.Join(r.Renew(), r.announcePresence()); err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	if err := r.attach(coll.Programs); err != nil {
		return nil, err
	}
	for name, m := range created {
		if pinned[name] != nil {
			r.replaced = true
			o.Log.Warn("replaced a pinned map that has an incompatible layout", "map", name)
		}
		if err := r.pins.replace(name, m.Pin); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// Adopt takes control of the programs that an earlier process pinned, without replacing them. Use it when this
// process's own programs fail to load. Errors are of type [Unavailable].
//
// [Redirector.Renew] cannot reach the old programs. Three minutes after the earlier process has exited, they redirect
// new connections only for a [TLSPod]. Open connections are unaffected.
func Adopt(o Options) (_ *Redirector, err error) {
	r, err := lock(o)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			r.Close()
		}
	}()
	spec, err := loadRedirect()
	if err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	var compatible map[string]*ebpf.Map
	if r.maps, compatible, err = r.pins.maps(spec); err != nil {
		return nil, err
	}
	for _, name := range pinnedMaps {
		if compatible[name] == nil {
			return nil, unavailable(Garbage, "maps in %s are missing or have an incompatible layout", r.options.Dir)
		}
	}
	r.links = map[string]link.Link{}
	for _, h := range hooks {
		l, err := link.LoadPinnedLink(r.pins.path(h.name), nil)
		if err != nil {
			return nil, r.pins.garbageError(h.name, err)
		}
		r.links[h.name] = l
	}
	if err = r.readNumbers(r.maps); err != nil {
		return nil, unavailable(Kernel, "failed to read destination numbers: %w", err)
	}
	if err := r.readDetected(); err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	return r, nil
}

// lock checks the node's prerequisites and returns a redirector that holds only the lock on the pins.
func lock(o Options) (_ *Redirector, err error) {
	o = o.withDefaults()
	if err := cgroup.Capable(); err != nil {
		return nil, unavailable(Capability, "%w", err)
	}
	if o.Cgroup == "" {
		switch o.Cgroup, err = cgroup.Find(); {
		case errors.Is(err, cgroup.ErrNone):
			return nil, unavailable(NoCgroup2, "%w", err)
		case err != nil:
			return nil, unavailable(AttachPoint, "%w", err)
		}
	}
	if err := checkCgroup2(o.Cgroup); err != nil {
		return nil, err
	}
	r := &Redirector{options: o, cursor: cursorFile{dir: o.CursorDir, log: o.Log}}
	if r.host, err = ownCookie(); err != nil {
		return nil, unavailable(Kernel, "failed to get the network namespace cookie (SO_NETNS_COOKIE requires Linux 5.14): %w", err)
	}
	if r.pins, err = openPins(o.Dir); err != nil {
		return nil, err
	}
	return r, nil
}
