package report_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(rig.Main{M: m}) }
