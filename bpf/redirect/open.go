package redirect

import (
	"errors"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

// Open attaches the programs, or replaces those that run, and reads the content of their maps. An
// error is an [Unavailable]. Programs that ran before continue to run after an error.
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
		o.Log.Warn("cannot open the eBPF maps of the previous agent; replacing them, which drains redirected connections. "+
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
		return nil, unavailable(Kernel, "copy the old maps: %w", err)
	}
	if r.numbers, err = readNumbers(coll.Maps); err != nil {
		return nil, unavailable(Kernel, "numbers of destinations: %w", err)
	}
	if err := r.pruneConnections(); err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	// The programs redirect as soon as they are attached.
	if err := r.Renew(); err != nil {
		return nil, unavailable(Kernel, "%w", err)
	}
	if err := r.attach(coll.Programs); err != nil {
		return nil, err
	}
	for name, m := range created {
		if pinned[name] != nil {
			r.replaced = true
			o.Log.Warn("a pinned map has another layout, and was replaced by a copy", "map", name)
		}
		if err := r.pins.replace(name, m.Pin); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// Adopt controls the programs that an earlier process has pinned, without replacing them. It is for a process whose
// own programs do not load. An error is an [Unavailable].
//
// [Redirector.Renew] cannot reach the old programs. Three minutes after the earlier process has exited, they redirect
// only the new connections of a [TLSPod]. Open connections continue.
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
	if len(compatible) < len(pinnedMaps) {
		return nil, unavailable(Garbage, "maps in %s are missing or have another layout", r.options.Dir)
	}
	r.links = map[string]link.Link{}
	for _, h := range hooks {
		l, err := link.LoadPinnedLink(r.pins.path(h.name), nil)
		if err != nil {
			return nil, r.pins.garbageError(h.name, err)
		}
		r.links[h.name] = l
	}
	if r.numbers, err = readNumbers(r.maps); err != nil {
		return nil, unavailable(Kernel, "numbers of destinations: %w", err)
	}
	return r, nil
}

// lock checks the node, and returns a redirector that has only the lock of the pins.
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
	r := &Redirector{options: o}
	if r.host, err = ownCookie(); err != nil {
		return nil, unavailable(Kernel, "the cookie of a network namespace (SO_NETNS_COOKIE, Linux 5.14): %w", err)
	}
	if r.pins, err = openPins(o.Dir); err != nil {
		return nil, err
	}
	return r, nil
}
