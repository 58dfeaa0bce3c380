//go:build integration

package cgroup

// FindPods is the second step of Find.
var FindPods = findPods
