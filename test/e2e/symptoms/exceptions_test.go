//go:build integration

package symptoms_test

// exception is a harmful fault that check cannot name.
type exception struct {
	fault   string
	paths   []path
	want    error
	because string
}

var exceptions = []exception{}
