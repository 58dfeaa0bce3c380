// Bring installs pinned tools in the cache of package tools. Run it from the repository root.
//
//	go run ./tools/bring [-path|-apt] [NAME|GROUP|kernel|qemu|guest ...]
//
// Without arguments, it installs the "test" group. Installed tools are skipped, and concurrent runs are safe. It first
// checks the system prerequisites and lists all that are missing. The names "kernel", "qemu" and "guest" only check the
// prerequisites of the tests that need root, make verify-bpf and make test-kernels, respectively.
//
// With -apt, it first installs missing Debian packages, if it runs as root on a system with APT. With -path, it prints
// the path of each named tool without installing anything.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fingerpost/fingerpost/tools"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bring:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	onlyPath := flag.Bool("path", false, "print the tools' paths without installing them")
	apt := flag.Bool("apt", false, "as root, install missing Debian packages")
	flag.Parse()
	args := flag.Args()
	if len(args) == 0 {
		args = []string{test}
	}
	list, err := findTools(args)
	if err != nil {
		return err
	}
	if *onlyPath {
		for _, t := range list {
			p, err := tools.Path(t.Name)
			if err != nil {
				return err
			}
			fmt.Println(p)
		}
		return nil
	}
	absent, err := notInstalled(list)
	if err != nil {
		return err
	}
	lacks := missing(ctx, args, absent)
	if names := packages(lacks); *apt && len(names) > 0 && os.Geteuid() == 0 && programs("apt-get")(ctx) == nil {
		if err := installPackages(ctx, names); err != nil {
			return err
		}
		lacks = missing(ctx, args, absent)
	}
	if err := explain(lacks); err != nil || len(absent) == 0 {
		return err
	}
	if _, err := os.Stat("tools/pins/kube/go.mod"); err != nil {
		return errors.New("must be run from the repository root")
	}
	// Downloads come first, so that an unreachable registry is reported before minutes of compiling.
	slices.SortStableFunc(absent, func(a, b tools.Tool) int { return cmp.Compare(min(len(a.Package), 1), min(len(b.Package), 1)) })
	for i, t := range absent {
		if err := install(ctx, t, fmt.Sprintf("tools %d/%d:", i+1, len(absent))); err != nil {
			return fmt.Errorf("%s %s: %w", t.Name, t.Version, err)
		}
	}
	return nil
}

// installPackages installs Debian packages.
func installPackages(ctx context.Context, names []string) error {
	fmt.Fprintln(os.Stderr, "installing Debian packages:", strings.Join(names, " "))
	if err := command(ctx, ".", nil, "apt-get", "update", "-q"); err != nil {
		return err
	}
	args := append([]string{"install", "-y", "-q", "--no-install-recommends"}, names...)
	return command(ctx, ".", []string{"DEBIAN_FRONTEND=noninteractive"}, "apt-get", args...)
}

// install installs a tool. Its messages begin with the label.
func install(ctx context.Context, t tools.Tool, label string) error {
	unlock, err := lock(t, label)
	if err != nil {
		return err
	}
	defer unlock()
	// Another run may have installed the tool while this one waited for the lock.
	if absent, err := notInstalled([]tools.Tool{t}); err != nil || len(absent) == 0 {
		return err
	}
	dst, err := tools.Path(t.Name)
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, label, "installing", t.Name, t.Version)
	start := time.Now()
	switch {
	case fetchPrebuilt(ctx, t, dst):
	case t.Package == "":
		err = fetchers[t.Name](ctx, t, dst)
	default:
		err = build(ctx, t, dst)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "%s %s done in %d s\n", label, t.Name, int(time.Since(start).Seconds()))
	return nil
}

// findTools returns the named tools, and the tools of the named groups.
func findTools(args []string) ([]tools.Tool, error) {
	var list []tools.Tool
	for _, arg := range args {
		if t, err := tools.Find(arg); err == nil {
			arg = t.Name // resolves a deprecated name
		}
		found := arg == kernel || arg == qemu || arg == guest
		for _, t := range tools.All() {
			if t.Name == "shellcheck" && arg != t.Name && runtime.GOARCH != "amd64" {
				continue // there is no wheel for other architectures
			}
			if t.Name == arg || string(t.Group) == arg {
				list, found = append(list, t), true
			}
		}
		if !found {
			return nil, fmt.Errorf("%w: %q", tools.ErrUnknown, arg)
		}
	}
	return list, nil
}

// notInstalled returns the tools of the list that are not installed.
func notInstalled(list []tools.Tool) ([]tools.Tool, error) {
	var absent []tools.Tool
	for _, t := range list {
		p, err := tools.Path(t.Name)
		if err != nil {
			return nil, err
		}
		if _, err := os.Stat(p); err == nil {
			continue
		}
		if t.Name == "envoy" && os.Getenv(tools.EnvoyEnv) != "" {
			return nil, fmt.Errorf("%s=%s: no such file", tools.EnvoyEnv, os.Getenv(tools.EnvoyEnv))
		}
		absent = append(absent, t)
	}
	return absent, nil
}

// lock locks a tool, waiting for any other run that is installing it. The kernel releases the lock when the process
// exits.
func lock(t tools.Tool, label string) (unlock func(), err error) {
	dir, err := tools.Dir()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, "."+t.Name+".lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		fmt.Fprintln(os.Stderr, label, "waiting for another run to install", t.Name)
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return func() { _ = f.Close() }, nil
}
