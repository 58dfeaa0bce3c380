package fakecluster

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// Pod is a running and ready pod.
type Pod struct {
	Namespace, Name, Node, IP string
	// Kind and Owner name its controller: a Job, or a ReplicaSet whose name ends with a dash and a hash.
	Kind, Owner   string
	TLS           string // the mTLS mode, or empty
	Annotations   map[string]string
	Ports         []Object
	IsTerminating bool
}

// Address returns the nth IP address from 10.BASE.0.0.
func Address(base, n int) string { return fmt.Sprintf("10.%d.%d.%d", base+n/62500, n/250%250, 1+n%250) }

// AddPod creates a pod. It fills in a missing name, node and IP address, which is from 10.64.0.0/11.
func (c *Cluster) AddPod(p Pod) *Pod {
	c.pods++
	p.Name, p.IP = cmp.Or(p.Name, fmt.Sprint(p.Owner, "-", c.pods)), cmp.Or(p.IP, Address(64, c.pods))
	p.Node = cmp.Or(p.Node, fmt.Sprint("other-", c.pods%100))
	c.putPod(&p)
	return &p
}

// DeletePod deletes a pod.
func (c *Cluster) DeletePod(p *Pod) { c.Delete("pods", p.Namespace, p.Name) }

func (c *Cluster) putPod(p *Pod) {
	labels := Object{"job-name": p.Owner}
	if p.Kind == "ReplicaSet" {
		labels = Object{"pod-template-hash": p.Owner[strings.LastIndexByte(p.Owner, '-')+1:]}
	}
	metadata := Object{
		"labels":          labels,
		"annotations":     p.Annotations,
		"generateName":    p.Owner + "-",
		"ownerReferences": []Object{{"kind": p.Kind, "name": p.Owner, "uid": UID(p.Namespace, p.Owner), "controller": true}},
	}
	if p.IsTerminating {
		metadata["deletionTimestamp"] = time.Now().Add(30 * time.Second).UTC().Format(time.RFC3339)
	}
	spec := Object{"nodeName": p.Node, "serviceAccountName": "default", "containers": []Object{{"name": "app", "ports": p.Ports}}}
	if p.TLS != "" {
		labels[mtls.Label] = p.TLS
		spec["initContainers"] = []Object{{"name": "sidecar", "restartPolicy": "Always", "ports": []Object{
			{"name": mtls.PortName, "containerPort": mtls.Port},
			{"name": redirection.TunnelPortName, "containerPort": redirection.TunnelPort},
		}}}
	}
	status := Object{"phase": "Running", "podIP": p.IP, "conditions": []Object{{"type": "Ready", "status": "True"}}}
	c.Put("pods", p.Namespace, p.Name, Object{"metadata": metadata, "spec": spec, "status": status})
}
