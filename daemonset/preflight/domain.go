package preflight

import (
	"context"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"
)

const defaultDomain = "cluster.local"

// checkDomain compares the cluster's DNS domain with the agents' domain.
func (c *cluster) checkDomain(ctx context.Context) {
	const about = "DNS domain"
	domains, source := c.findDomains(ctx)
	own, isValue := defaultDomain, true
	if c.daemonSet != nil {
		own, isValue = agentsDomain(&c.daemonSet.Spec.Template.Spec)
	}
	if len(domains) == 0 {
		if own != "" && c.daemonSetErr == nil {
			c.inform(about, "not found in the configuration of kubeadm, CoreDNS or kube-dns",
				"if it is not "+own+", set clusterDomain in the Helm values")
		}
		return
	}
	if slices.Contains(domains, own) || own == "" || c.daemonSetErr != nil {
		c.add(about, Good, strings.Join(domains, ", ")+", according to "+source, "")
		return
	}
	c.domain = domains[0]
	found := c.domain + ", according to " + source
	const means = "calls to fully qualified Service names fail for xds:/// targets and on port 15001"
	switch {
	case !c.installed:
		c.addWithValues(about, Good, found, "agents need this domain to resolve fully qualified Service names", valueDomain.with(c.domain))
	case isValue:
		c.addWithValues(about, Missing, found+", but the agents use "+own, means, valueDomain.with(c.domain))
	default:
		c.add(about, Missing, found+", but the agents use "+own, means+": correct --cluster-domain in agent.args")
	}
}

// agentsDomain returns the domain that agents use, or "" if they read it from the cluster's resolv.conf. isValue is
// false if a flag overrides the Helm value.
func agentsDomain(spec *corev1.PodSpec) (domain string, isValue bool) {
	agent := agentContainer(spec)
	if domain := flagValue(agent.Args, "--cluster-domain"); domain != "" {
		return domain, false
	}
	if domain := variable(agent, "FINGERPOST_CLUSTER_DOMAIN"); domain != "" || spec.DNSPolicy == corev1.DNSClusterFirstWithHostNet {
		return domain, true
	}
	return defaultDomain, true
}

// flagValue returns the last value of a flag, or "".
func flagValue(args []string, flag string) (value string) {
	for i, arg := range args {
		if v, ok := strings.CutPrefix(arg, flag+"="); ok {
			value = v
		} else if arg == flag && i+1 < len(args) {
			value = args[i+1]
		}
	}
	return value
}

// corefileZones captures the zones of CoreDNS's kubernetes plugin.
var corefileZones = regexp.MustCompile(`(?m)^[ \t]*kubernetes[ \t]+([^{#\n]+)`)

// findDomains returns the domains of Service names, and the object that has them. Kubernetes has no API for this.
func (c *cluster) findDomains(ctx context.Context) (domains []string, source string) {
	configMap := func(name, key string) string {
		namespace, name, _ := strings.Cut(name, "/")
		var m corev1.ConfigMap
		_ = c.Get(ctx, "/api/v1/namespaces/"+namespace+"/configmaps/"+name, &m) // the next source is tried instead
		return m.Data[key]
	}
	// The kubelet's setting comes first, because it determines the search domains of pods.
	var kubelet struct {
		ClusterDomain string `json:"clusterDomain"`
	}
	if yaml.Unmarshal([]byte(configMap("kube-system/kubelet-config", "kubelet")), &kubelet) == nil {
		if domains = validDomains(kubelet.ClusterDomain); len(domains) > 0 {
			return domains, "ConfigMap kube-system/kubelet-config"
		}
	}
	for _, name := range []string{"kube-system/coredns", "kube-system/rke2-coredns-rke2-coredns", "openshift-dns/dns-default"} {
		for _, m := range corefileZones.FindAllStringSubmatch(configMap(name, "Corefile"), -1) {
			domains = append(domains, validDomains(m[1])...)
		}
		if len(domains) > 0 {
			return domains, "ConfigMap " + name
		}
	}
	var kubeDNS appsv1.Deployment
	if c.Get(ctx, "/apis/apps/v1/namespaces/kube-system/deployments/kube-dns", &kubeDNS) == nil {
		for _, container := range kubeDNS.Spec.Template.Spec.Containers {
			domains = append(domains, validDomains(flagValue(container.Args, "--domain"))...)
		}
	}
	return domains, "Deployment kube-system/kube-dns"
}

// validDomains returns the forward DNS zones in a space-separated list.
func validDomains(zones string) (domains []string) {
	for zone := range strings.FieldsSeq(strings.ToLower(zones)) {
		zone = strings.TrimSuffix(zone, ".")
		isReverse := strings.HasSuffix(zone, "in-addr.arpa") || strings.HasSuffix(zone, "ip6.arpa")
		if !isReverse && len(validation.IsDNS1123Subdomain(zone)) == 0 {
			domains = append(domains, zone)
		}
	}
	return domains
}
