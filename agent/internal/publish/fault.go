//go:build !faults

package publish

// faultFromEnvironment returns nil, except in test builds with the "faults" tag; see fault_inject.go.
func faultFromEnvironment() fault { return nil }
