//go:build integration

package cgroup

// These are the two steps of Find.
var (
	MountPoints = mountPoints
	FindPods    = findPods
)
