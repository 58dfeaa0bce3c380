package ui_test

import (
	"context"
	"os"
	"sync"
	"testing"
)

// browser is the Chromium instance shared by all tests. Each test opens its own tab.
var browser struct {
	start sync.Once
	ctx   context.Context
	stop  context.CancelFunc
	err   error
}

func TestMain(m *testing.M) {
	code := m.Run()
	if browser.stop != nil {
		browser.stop()
	}
	os.Exit(code)
}
