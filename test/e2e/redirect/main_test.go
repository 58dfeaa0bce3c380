//go:build integration

package redirect_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m, testbed.Role{Env: applicationEnv, Run: applicationMain}) }
