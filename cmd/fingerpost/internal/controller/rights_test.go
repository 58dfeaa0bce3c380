//go:build integration

package controller_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestControllerNeedsOnlyTheRightsOfTheChart(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	// Without the controller's Service the API server cannot reach the API, which would disturb other tests.
	c.Install("../../../../daemonset/chart", "APIService", "controller", "view", "webhook")
	other := c.APIServer.Namespace(t)
	config := c.ControllerConfig()
	running, _ := c.StartControllerAs(config)
	c.WaitReady(running)
	agent := c.Agent(running, "n1", "10.0.0.1")
	if _, err := agent.Certificate(t.Context(), newCSR(t)); err != nil {
		t.Error(err)
	}
	if _, err := agent.Identify(t.Context(), c.Token(c.Pod(other, "web-1", "web", "n1"))); err != nil {
		t.Error(err)
	}
	signPod(t, c, agent, c.Pod(other, "web-2", "web", "n1"))
	rig.Eventually(t, controllertest.Timeout, func() error {
		_, err := c.Client.CoreV1().ConfigMaps(other).Get(t.Context(), protocol.CAName, metav1.GetOptions{})
		return err
	})
	rig.Eventually(t, controllertest.Timeout, func() error {
		configuration, err := c.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Get(t.Context(), injection.WebhookName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		for _, w := range configuration.Webhooks {
			if !bytes.Contains(w.ClientConfig.CABundle, []byte("BEGIN CERTIFICATE")) {
				return fmt.Errorf("the API server does not know the CA of webhook %s", w.Name)
			}
		}
		return nil
	})

	defer harness.CloseIdleConnections(config)
	stranger, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	// The admission policy takes a moment to become active.
	rig.Eventually(t, controllertest.Timeout, func() error {
		for _, create := range []func(metav1.ObjectMeta) error{
			func(m metav1.ObjectMeta) error {
				_, err := stranger.CoreV1().ConfigMaps(other).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: m}, metav1.CreateOptions{})
				return err
			},
			func(m metav1.ObjectMeta) error {
				_, err := stranger.CoreV1().Secrets(c.Namespace).Create(t.Context(), &corev1.Secret{ObjectMeta: m}, metav1.CreateOptions{})
				return err
			},
		} {
			if err := create(metav1.ObjectMeta{GenerateName: "other-"}); err == nil || !strings.Contains(err.Error(), "ConfigMaps named fingerpost-ca") {
				return fmt.Errorf("the controller may create an object with another name: %v", err)
			}
		}
		return nil
	})
	if err := c.Client.CoreV1().Secrets(c.Namespace).Delete(t.Context(), protocol.SigningCAName, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	c.StartControllerWith(func(o *controller.Options) { o.API = config })
	if _, err := stranger.CoreV1().Secrets(c.Namespace).Get(t.Context(), protocol.SigningCAName, metav1.GetOptions{}); err != nil {
		t.Errorf("the controller has no copy of the CA that signs: %v", err)
	}
	if _, err := stranger.CoreV1().Secrets(c.Namespace).List(t.Context(), metav1.ListOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("the controller may read other Secrets: %v", err)
	}
}
