package main

import "testing"

func TestPluginNameOnWindows(t *testing.T) {
	if got := newRoot("kubectl-fingerpost.exe").CommandPath(); got != "kubectl fingerpost" {
		t.Errorf("the command is %q, want kubectl fingerpost", got)
	}
}
