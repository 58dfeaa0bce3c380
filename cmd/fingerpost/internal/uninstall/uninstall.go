// Package uninstall implements "fingerpost uninstall cluster". It removes, in order:
//
//	injection ─▶ (confirmation) ─▶ agents ─▶ node state ─▶ all other objects ─▶ namespace
//
// Every step can be repeated. Only node cleanup needs state from an earlier run: it uses the agents' image, which is
// unknown once their DaemonSet is deleted. The cleanup pod's spec is therefore saved in a ConfigMap that is deleted last.
package uninstall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// DefaultNamespace is the agents' namespace in all manifests.
const DefaultNamespace = "fingerpost"

// Options configures [Cluster]. Out and Confirm are required.
type Options struct {
	Namespace string        // the agents' namespace; defaults to DefaultNamespace
	Image     string        // image of the cleanup pods; defaults to the agents' image
	SkipNodes bool          // do not clean the nodes
	Force     bool          // continue even if pods use mTLS or workloads have a sidecar in their manifests
	DryRun    bool          // only print what would be done
	Timeout   time.Duration // per step; defaults to 2 minutes
	Poll      time.Duration // polling interval; defaults to 1 second

	Program string // command name in printed instructions; defaults to "fingerpost"

	Out io.Writer // receives progress messages
	// Confirm prompts the user with a yes-or-no question.
	Confirm func(question string) (bool, error)
}

// ErrDeclined is returned if the user declines a confirmation prompt.
var ErrDeclined = errors.New("aborted: not confirmed")

// uninstaller holds the state of one run.
type uninstaller struct {
	Options
	api      *kubeclient.Client
	pod      *corev1.PodSpec // cleanup pod; nil to skip the nodes
	problems []string        // non-fatal errors
	// deleted holds the objects that this run has deleted. They still exist in a dry run.
	deleted map[types.UID]bool
	// taints is true if the agents were configured to remove the startup taint.
	taints bool
	// keepsCA is true if the controller did not generate the CA.
	keepsCA       bool
	savedPolicies []byte // the content of the last file that this run wrote
}

// Cluster removes Fingerpost from a cluster, using the credentials in config. It is safe to call again after an error
// or interruption.
func Cluster(ctx context.Context, config *rest.Config, o Options) error {
	if o.Namespace == "" {
		o.Namespace = DefaultNamespace
	}
	if o.Program == "" {
		o.Program = "fingerpost"
	}
	if o.Timeout == 0 {
		o.Timeout = 2 * time.Minute
	}
	if o.Poll == 0 {
		o.Poll = time.Second
	}
	api, err := kubeclient.New(config)
	if err != nil {
		return err
	}
	defer api.Close()
	u := &uninstaller{Options: o, api: api, deleted: map[types.UID]bool{}}
	switch err = u.run(ctx); {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted; run the same command again to continue")
	case kubeclient.Code(err) != 0:
		return fmt.Errorf("API server %s: %w", api.Host(), err)
	case err != nil:
		return err
	case len(u.problems) > 0:
		return errors.New(strings.Join(u.problems, "; "))
	}
	return nil
}

func (u *uninstaller) run(ctx context.Context) error {
	if err := u.findProvidedCA(ctx); err != nil {
		return err
	}
	installed, lacking, err := u.findInstalled(ctx)
	if err != nil {
		return err
	}
	workloads, more, err := u.findWorkloads(ctx)
	if err != nil {
		return err
	}
	more, err = u.findMissingPermissions(ctx, installed, append(lacking, more...))
	if err != nil {
		return err
	}
	if len(more) > 0 {
		return fmt.Errorf("nothing was changed: missing RBAC permissions: %s; use the account that installed Fingerpost",
			strings.Join(more, ", "))
	}
	if err := u.findPod(ctx, installed); err != nil {
		return err
	}
	if len(installed) == 0 && u.pod == nil {
		u.print("Fingerpost is not installed in the cluster at %s.", u.api.Host())
		u.print("If it was removed another way, clean the nodes with: %s", u.cleanupCommand("IMAGE"))
		return nil
	}
	u.taints = slices.ContainsFunc(installed, func(o object) bool { return o.Metadata.Name == "fingerpost-startup-taint" })
	dryRunResult := "This was a dry run: nothing was changed."
	for _, problem := range []string{workloads.checkTLS(u.Program), workloads.checkManifests(u.Program)} {
		if problem == "" || u.Force {
			continue
		}
		if !u.DryRun {
			return errors.New("nothing was changed: " + problem)
		}
		u.print("The uninstall would stop here: %s\n", problem)
		dryRunResult = "This was a dry run: nothing was changed. A real run would stop, for the reason at the top."
	}
	u.print("Cluster %s, namespace %s: found %s", u.api.Host(), u.Namespace, format.Plural(len(installed), "object"))
	manager := managerOf(installed)
	if manager != "" {
		u.print("Remove %s first, if it still exists. Otherwise it installs Fingerpost again.", manager)
	}
	if err := u.confirm("Disable injection and list the pods that have a sidecar?"); err != nil {
		return err
	}

	u.print("\nInjection")
	if err := u.removeKinds(ctx, injectionKinds); err != nil {
		return err
	}

	u.print("\nSidecars")
	// List the pods again, since more may have been injected until now.
	if workloads, _, err = u.findWorkloads(ctx); err != nil {
		return err
	}
	workloads.printSidecars(u.Out)
	printLabels(u.Out, slices.DeleteFunc(workloads.labelled, workloads.restartsByPatch), injection.Label, injection.RemovalPatch)
	printLabels(u.Out, workloads.tlsLabelled, mtls.Label, injection.TLSRemovalPatch)
	if err := u.printPolicies(ctx); err != nil {
		return err
	}
	if err := u.confirm("Remove the agents and all remaining objects?"); err != nil {
		if errors.Is(err, ErrDeclined) {
			u.print("Injection is disabled, but the agents still serve existing sidecars. " +
				"Run the same command to continue, or reinstall to restore injection.")
		}
		return err
	}

	if err := u.savePolicies(ctx); err != nil {
		return err
	}
	u.print("\nAgents")
	if err := u.removeAgents(ctx); err != nil {
		return err
	}
	u.print("\nNodes")
	if err := u.cleanNodes(ctx); err != nil {
		return err
	}
	// The policies may have changed while the nodes were cleaned.
	if err := u.savePolicies(ctx); err != nil {
		return err
	}
	u.print("\nOther objects")
	if u.keepsCA {
		u.print("  kept Secret %s/%s: the controller did not generate this CA", u.Namespace, protocol.CAName)
	}
	if err := u.removeKinds(ctx, otherKinds); err != nil {
		return err
	}
	if err := u.removeHelmRelease(ctx); err != nil {
		return err
	}
	if err := u.removeNamespace(ctx); err != nil {
		return err
	}
	if !u.DryRun {
		if workloads, _, err = u.findWorkloads(ctx); err != nil {
			return err
		}
		workloads.printPending(u.Out)
	}
	if u.DryRun {
		u.print("\n%s", dryRunResult)
	} else if len(u.problems) == 0 {
		u.print("\nFingerpost has been removed.")
		if strings.HasPrefix(manager, argoApplication) {
			u.print("If the deletion of %s does not finish, set its value hooks.uninstallCheck to false.", manager)
		}
		if n := len(workloads.injected); n > 0 {
			u.print(`The pods of %s are still injected. To finish, follow "Sidecars" and then "Nodes" above.`,
				format.Plural(n, "workload"))
		}
	}
	return nil
}

func (u *uninstaller) confirm(question string) error {
	if u.DryRun {
		return nil
	}
	yes, err := u.Confirm(question)
	if err == nil && !yes {
		err = ErrDeclined
	}
	return err
}

func (u *uninstaller) print(format string, args ...any) { fmt.Fprintf(u.Out, format+"\n", args...) }

// problem prints a non-fatal error and makes the command fail when it finishes.
func (u *uninstaller) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	u.print("  %s", text)
	u.problems = append(u.problems, text)
}

// wait polls done until it returns true, and reports whether that happened before the timeout.
func (u *uninstaller) wait(ctx context.Context, done func() (bool, error)) (ok bool, err error) {
	// Ignore the result, which does not distinguish this timeout from a request's timeout.
	_ = wait.PollUntilContextTimeout(ctx, u.Poll, u.Timeout, true, func(context.Context) (bool, error) {
		ok, err = done()
		return ok, err
	})
	if !ok && err == nil {
		err = ctx.Err()
	}
	return ok, err
}
