// Package uninstall removes Fingerpost from a cluster. It is the command fingerpost uninstall --cluster.
//
//	injection ─▶ (question) ─▶ agents ─▶ nodes ─▶ all other objects ─▶ namespace
//
// No step depends on what an earlier run has noted, except the step nodes: it runs the agents' image, which is
// unknown once their DaemonSet is gone. So the pod for it is kept in a ConfigMap, which is deleted last.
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
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// DefaultNamespace is the agents' namespace in all manifests.
const DefaultNamespace = "fingerpost"

// Options configure [Cluster]. Out and Confirm must be set.
type Options struct {
	Namespace string        // of the agents; empty: DefaultNamespace
	Image     string        // for the cleaning of nodes; empty: that of the agents
	SkipNodes bool          // leave what is on nodes
	Force     bool          // even if workloads have a sidecar in their own manifests, or pods have TLS
	DryRun    bool          // change nothing, and say what would be done
	Timeout   time.Duration // of each step that waits; 0: 2 minutes
	Poll      time.Duration // between two looks at the cluster; 0: 1 second

	Program string // as the user calls it, for the commands that are printed; empty: fingerpost

	Out io.Writer // for the progress
	// Confirm asks a question that is answered by yes or no.
	Confirm func(question string) (bool, error)
}

// ErrDeclined says that the user did not confirm.
var ErrDeclined = errors.New("not confirmed")

// uninstaller is one run.
type uninstaller struct {
	Options
	api      *kubeclient.Client
	pod      *corev1.PodSpec // cleans a node; nil: no node is cleaned
	problems []string        // that did not end the run
	releases []object        // Helm's Secrets, which stay with DryRun
	// taints says that agents took the taint off new nodes.
	taints bool
}

// Cluster removes Fingerpost from a cluster, with the rights of the configuration. It can be called again after
// an error or an interruption.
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
	u := &uninstaller{Options: o, api: api}
	switch err = u.run(ctx); {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted; run the same command again to go on")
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
	installed, lacking, err := u.findInstalled(ctx)
	if err != nil {
		return err
	}
	workloads, more, err := u.findWorkloads(ctx)
	if err != nil {
		return err
	}
	more, err = u.findMissingRights(ctx, installed, append(lacking, more...))
	if err != nil {
		return err
	}
	if len(more) > 0 {
		return fmt.Errorf("nothing was changed, since your account lacks rights: %s; use the account that installed Fingerpost", strings.Join(more, ", "))
	}
	if err := u.findPod(ctx, installed); err != nil {
		return err
	}
	if len(installed) == 0 && u.pod == nil {
		u.print("There is nothing of Fingerpost in the cluster %s.", u.api.Host())
		u.print("If it was removed without this command, clean the nodes: %s uninstall --cluster --image IMAGE", u.Program)
		return nil
	}
	u.taints = slices.ContainsFunc(installed, func(o object) bool { return o.Metadata.Name == "fingerpost-startup-taint" })
	for _, problem := range []string{workloads.checkTLS(u.Program), workloads.checkManifests(u.Program)} {
		if problem == "" || u.Force {
			continue
		}
		if !u.DryRun {
			return errors.New("nothing was changed, since " + problem)
		}
		u.print("The removal would stop here, since %s\n", problem)
	}
	u.print("Cluster %s, namespace %s: %s of Fingerpost", u.api.Host(), u.Namespace, format.Plural(len(installed), "object"))
	if err := u.confirm("Turn injection off, and see which pods have a sidecar?"); err != nil {
		return err
	}

	u.print("\nInjection")
	if err := u.removeKinds(ctx, injectionKinds); err != nil {
		return err
	}
	printLabels(u.Out, workloads.labelled, injection.Label, injection.RemovalPatch)
	printLabels(u.Out, workloads.tlsLabelled, mtls.Label, injection.TLSRemovalPatch)

	u.print("\nSidecars")
	// Only now no pod gets a sidecar any more.
	if workloads, _, err = u.findWorkloads(ctx); err != nil {
		return err
	}
	workloads.printSidecars(u.Out)
	if err := u.confirm("Remove the agents and all else?"); err != nil {
		if errors.Is(err, ErrDeclined) {
			u.print("Injection is off, and the agents serve the sidecars as before. Run the same command to go on, or install again to have injection.")
		}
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
	u.print("\nOther objects")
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
	if !u.DryRun && len(u.problems) == 0 {
		u.print("\nFingerpost is removed.")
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

// problem prints what could not be done, and makes the command fail at its end.
func (u *uninstaller) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	u.print("  %s", text)
	u.problems = append(u.problems, text)
}

// wait calls done until it returns true, and reports whether it did within the timeout.
func (u *uninstaller) wait(ctx context.Context, done func() (bool, error)) (ok bool, err error) {
	// The result is not used: it does not distinguish the timeout from that of a request.
	_ = wait.PollUntilContextTimeout(ctx, u.Poll, u.Timeout, true, func(context.Context) (bool, error) {
		ok, err = done()
		return ok, err
	})
	if !ok && err == nil {
		err = ctx.Err()
	}
	return ok, err
}
