package authz

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	kindCronJob     = "CronJob"
	kindDaemonSet   = "DaemonSet"
	kindDeployment  = "Deployment"
	kindJob         = "Job"
	kindPod         = "Pod"
	kindReplicaSet  = "ReplicaSet"
	kindStatefulSet = "StatefulSet"

	// The API server generates a name from at most maxPrefix characters of generateName, and randomLength characters of
	// randomAlphabet.
	maxPrefix      = 58
	randomLength   = 5
	randomAlphabet = "bcdfghjklmnpqrstvwxz2456789"
	// A pod template hash is a decimal uint32 with its digits replaced by hashAlphabet. One in 40,000 is shorter than
	// minHash.
	hashAlphabet     = "456789bcdf"
	minHash, maxHash = 6, 10
	digits           = "0123456789"
)

// PodMetadata has the metadata that shows which workload created a pod. Absent fields are empty.
type PodMetadata struct {
	Name, GenerateName   string
	OwnerKind, OwnerName string // of the pod's controller, unless package namecheck rejects it
	TemplateHash         string // the label pod-template-hash, or its equivalent in Argo Rollouts
	RevisionHash         string // the label controller-revision-hash
	JobName              string // the label job-name
}

// Origin returns the workload that created the pod, as KIND/NAME. It determines the pod's identity and policies, which
// must not change when the pod is orphaned, relabeled or adopted. A pod without evidence of a workload is its own.
//
// If the pod may have come from elsewhere, possible lists those workloads, with the kind [Any] where it is unknown.
// adopter is the workload of a controller that adopted the pod, or empty. Neither affects the pod's identity.
func (m *PodMetadata) Origin() (origin string, possible []string, adopter string) {
	// An update of a pod's status can set any generateName.
	if m.GenerateName != "" && !namecheck.IsName(m.GenerateName) {
		valid := *m
		valid.GenerateName = ""
		m = &valid
	}
	inferred, hasOwner := m.inferWorkload(), m.OwnerKind != "" && m.OwnerKind != "Node" // a Node owns mirror pods
	if hasOwner && m.isCreatedByOwner(inferred) {
		origin = m.workloadOf(m.OwnerKind, m.OwnerName)
		if inferred != "" && inferred != origin {
			possible = append(possible, inferred)
		}
		if m.OwnerKind == kindReplicaSet && m.TemplateHash == "" {
			possible = append(possible, possibleReplicaSetOrigins(m.OwnerName)...)
		}
		return origin, slices.DeleteFunc(possible, func(w string) bool { return w == origin }), ""
	}
	if origin = inferred; origin != "" {
		// Custom controllers imitate the names and labels of the built-in ones.
		possible = append(possible, Any+"/"+TargetOf(origin).Name)
	} else {
		origin = kindPod + "/" + m.Name
		possible = m.possibleOrigins()
	}
	if hasOwner {
		adopter = m.workloadOf(m.OwnerKind, m.OwnerName)
	}
	return origin, possible, adopter
}

// isCreatedByOwner distinguishes a pod that its controller created from one that it adopted.
func (m *PodMetadata) isCreatedByOwner(inferred string) bool {
	prefix := m.OwnerName + "-"
	isNamedAfterOwner := strings.HasPrefix(m.Name, prefix[:min(len(prefix), maxPrefix)])
	switch m.OwnerKind {
	case kindReplicaSet, kindStatefulSet, kindDaemonSet, kindJob, "ReplicationController":
		if m.GenerateName == "" { // for example, restored from a backup
			return isNamedAfterOwner
		}
		if m.OwnerKind == kindJob {
			return m.isNamedAfterJob(m.OwnerName)
		}
		return m.GenerateName == prefix
	}
	return isNamedAfterOwner || inferred == "" // custom controllers name their pods freely
}

// stem returns the pod's name without the suffix that distinguishes it from its siblings.
func (m *PodMetadata) stem() string {
	if m.GenerateName != "" {
		return strings.TrimSuffix(m.GenerateName, "-")
	}
	stem, _ := cutSuffix(m.Name)
	return stem
}

// inferWorkload returns the workload that the pod's name and labels agree on, or "" if there is none. generateName alone
// is no evidence, because bare pods use it too.
func (m *PodMetadata) inferWorkload() string {
	stem := m.stem()
	ordinal, hasStem := strings.CutPrefix(m.Name, stem+"-")
	name, hash := cutSuffix(stem)
	isGenerated := m.GenerateName != ""
	switch {
	case stem == "":
		return ""
	case hasStem && consistsOf(ordinal, digits) &&
		(isGenerated && len(ordinal) < randomLength || strings.HasPrefix(m.RevisionHash, stem+"-")):
		return kindStatefulSet + "/" + stem
	case m.TemplateHash != "" && strings.HasSuffix(stem, "-"+m.TemplateHash):
		return m.workloadOf(kindReplicaSet, stem)
	case m.JobName != "" && m.isNamedAfterJob(m.JobName):
		return m.workloadOf(kindJob, m.JobName)
	case isGenerated && m.TemplateHash == "" && consistsOf(m.RevisionHash, hashAlphabet):
		return kindDaemonSet + "/" + stem
	case isGenerated && name != "" && isTemplateHash(hash):
		return kindDeployment + "/" + name
	}
	return ""
}

// isNamedAfterJob reports whether the pod's stem is JOB, or JOB-INDEX. In the latter, a long job name is truncated.
func (m *PodMetadata) isNamedAfterJob(job string) bool {
	name, index := cutSuffix(m.stem())
	isTruncated := len(m.GenerateName) == maxPrefix && strings.HasPrefix(job, name)
	return m.stem() == job || consistsOf(index, digits) && (name == job || isTruncated)
}

// workloadOf returns the workload of a controller.
func (m *PodMetadata) workloadOf(kind, name string) string {
	trimmed, hasHash := strings.CutSuffix(name, "-"+m.TemplateHash)
	hasHash = hasHash && m.TemplateHash != ""
	switch kind {
	case kindReplicaSet:
		if deployment, hash := cutSuffix(name); deployment != "" && isTemplateHash(hash) {
			return kindDeployment + "/" + deployment // whatever the label says
		}
		if hasHash {
			return kindDeployment + "/" + trimmed
		}
	case kindJob:
		if cronJob := mtls.WorkloadOf(kind, name); cronJob != name {
			return kindCronJob + "/" + cronJob
		}
	case kindStatefulSet, kindDaemonSet:
	default:
		if hasHash {
			name = trimmed
		}
	}
	return kind + "/" + name
}

// possibleOrigins returns the workloads that the name of a pod without an inferred workload suggests.
func (m *PodMetadata) possibleOrigins() (possible []string) {
	stem := m.stem()
	if stem == "" {
		return nil
	}
	_, suffix := cutSuffix(m.Name)
	if m.GenerateName != "" || consistsOf(suffix, digits) || len(suffix) == randomLength && consistsOf(suffix, randomAlphabet) {
		possible = append(possible, Any+"/"+stem)
	}
	// The last segment may be a template hash, the index of a Job's pod, or the time of a CronJob's run.
	if name, last := cutSuffix(stem); name != "" && mayBeGenerated(last) {
		possible = append(possible, Any+"/"+name)
		if cronJob := mtls.WorkloadOf(kindJob, name); cronJob != name {
			possible = append(possible, kindCronJob+"/"+cronJob)
		}
	}
	return possible
}

// possibleReplicaSetOrigins returns both readings of a ReplicaSet's name, for a pod without a template hash label.
func possibleReplicaSetOrigins(replicaSet string) []string {
	if name, last := cutSuffix(replicaSet); name != "" && mayBeGenerated(last) {
		return []string{kindDeployment + "/" + name, kindReplicaSet + "/" + replicaSet}
	}
	return nil
}

// cutSuffix splits a name at its last dash. Without a dash, both results are empty.
func cutSuffix(name string) (before, after string) {
	i := strings.LastIndexByte(name, '-')
	if i < 0 {
		return "", ""
	}
	return name[:i], name[i+1:]
}

func consistsOf(s, alphabet string) bool { return s != "" && strings.Trim(s, alphabet) == "" }

func isTemplateHash(s string) bool {
	return len(s) >= minHash && len(s) <= maxHash && consistsOf(s, hashAlphabet)
}

// mayBeGenerated reports whether a segment of a name is a number or a hash, and not a word such as "db".
func mayBeGenerated(s string) bool {
	return isTemplateHash(s) || consistsOf(s, digits+hashAlphabet) && strings.ContainsAny(s, digits)
}
