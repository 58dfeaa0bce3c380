// Command sdk runs Helm's SDK as Flux's helm-controller configures it. It assembles the configuration itself instead of
// calling Init, so optional fields such as HookOutputFunc stay nil, and an upgrade takes only the given values.
//
//	sdk apply RELEASE CHART VALUES-FILE -n NAMESPACE
//	sdk delete RELEASE -n NAMESPACE
//
// Unlike Flux, it waits only for hooks, because tests have no kubelet.
package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"helm.sh/helm/v4/pkg/action"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/loader"
	"helm.sh/helm/v4/pkg/cli"
	"helm.sh/helm/v4/pkg/kube"
	"helm.sh/helm/v4/pkg/storage"
	"helm.sh/helm/v4/pkg/storage/driver"
)

const timeout = 5 * time.Minute

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	isApply := len(args) == 6 && args[0] == "apply"
	isDelete := len(args) == 4 && args[0] == "delete"
	if !isApply && !isDelete {
		return errors.New("usage: sdk apply RELEASE CHART VALUES-FILE -n NAMESPACE, or sdk delete RELEASE -n NAMESPACE")
	}
	release, namespace := args[1], args[len(args)-1]
	config, err := newConfiguration(namespace)
	if err != nil {
		return err
	}
	if isApply {
		return apply(config, namespace, release, args[2], args[3])
	}
	uninstall := action.NewUninstall(config)
	uninstall.Timeout = timeout
	uninstall.WaitStrategy = kube.HookOnlyStrategy
	_, err = uninstall.Run(release)
	return err
}

func newConfiguration(namespace string) (*action.Configuration, error) {
	settings := cli.New()
	settings.SetNamespace(namespace)
	kube.ManagedFieldsManager = "helm-controller"
	client := kube.New(settings.RESTClientGetter())
	clientset, err := client.Factory.KubernetesClientSet()
	if err != nil {
		return nil, err
	}
	config := action.NewConfiguration()
	config.RESTClientGetter = settings.RESTClientGetter()
	config.KubeClient = client
	config.Releases = storage.Init(driver.NewSecrets(clientset.CoreV1().Secrets(namespace)))
	return config, nil
}

// apply installs or upgrades a release.
func apply(config *action.Configuration, namespace, release, chartPath, valuesPath string) error {
	chart, err := loader.Load(chartPath)
	if err != nil {
		return err
	}
	values, err := common.ReadValuesFile(valuesPath)
	if err != nil {
		return err
	}
	_, err = config.Releases.History(release)
	if errors.Is(err, driver.ErrReleaseNotFound) {
		install := action.NewInstall(config)
		install.ReleaseName = release
		install.Namespace = namespace
		install.CreateNamespace = true
		install.TakeOwnership = true
		install.ForceConflicts = true
		install.Timeout = timeout
		install.WaitStrategy = kube.HookOnlyStrategy
		_, err = install.Run(chart, values)
		return err
	}
	upgrade := action.NewUpgrade(config)
	upgrade.Namespace = namespace
	upgrade.ResetValues = true
	upgrade.TakeOwnership = true
	upgrade.ForceConflicts = true
	upgrade.Timeout = timeout
	upgrade.WaitStrategy = kube.HookOnlyStrategy
	_, err = upgrade.Run(release, chart, values)
	return err
}
