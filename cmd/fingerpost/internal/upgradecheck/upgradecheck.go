// Package upgradecheck implements the chart's pre-upgrade hook. In the hook's pod, [Watch] runs from the image of the
// running agents, and [Sidecars] and [Nodes] from the new image.
package upgradecheck

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	podName = "fingerpost-upgrade-check"
	// readTimeout leaves time for the hook's new RBAC permissions to take effect.
	readTimeout = 20 * time.Second
)

// stuckReasons are the kubelet's reasons for a container that it failed to start.
var stuckReasons = []string{"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerError"}

// Watch waits until all containers of the hook's pod have started. If a container cannot start, Watch prints the reason
// and makes the pod fail, which would otherwise stay pending until its deadline. An unreadable pod is no error, because
// the other containers still decide the result.
func Watch(ctx context.Context, api *kubeclient.Client, namespace string, out io.Writer) error {
	path := "/api/v1/namespaces/" + url.PathEscape(namespace) + "/pods/" + podName
	lastRead := time.Now()
	return wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
		var pod corev1.Pod
		if err := api.Get(ctx, path, &pod); err != nil {
			if time.Since(lastRead) < readTimeout {
				return false, nil
			}
			fmt.Fprintf(out, "cannot read the status of pod %s: %v\n", podName, err)
			return true, nil
		}
		lastRead = time.Now()
		started := 0
		for _, c := range pod.Status.ContainerStatuses {
			switch w := c.State.Waiting; {
			case w == nil:
				started++
			case slices.Contains(stuckReasons, w.Reason):
				// Print first, because the kubelet kills this process when the pod expires.
				fmt.Fprintf(out, "nothing was changed: cannot run image %s on node %s: %s: %s. "+
					"Correct the image values, or set hooks.upgradeCheck=false.\n",
					c.Image, pod.Spec.NodeName, w.Reason, w.Message)
				return false, errors.Join(errors.New("the upgrade check failed"), expire(ctx, api, path))
			}
		}
		return started == len(pod.Spec.Containers), nil
	})
}

// retryRead calls read until it succeeds, for up to [readTimeout].
func retryRead(ctx context.Context, read func() error) error {
	err := read()
	for start := time.Now(); err != nil && ctx.Err() == nil && time.Since(start) < readTimeout; {
		notify.Sleep(ctx, time.Second)
		err = read()
	}
	return err
}

// expire moves the pod's deadline into the past.
func expire(ctx context.Context, api *kubeclient.Client, path string) error {
	return api.Apply(ctx, path, podName, map[string]any{
		"apiVersion": "v1",
		"kind":       "Pod",
		"metadata":   map[string]any{"name": podName},
		"spec":       map[string]any{"activeDeadlineSeconds": 1},
	})
}
