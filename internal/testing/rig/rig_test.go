package rig

import (
	"errors"
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestSharesAllowForChanceOnly(t *testing.T) {
	for _, c := range []struct {
		got, total  int
		share       float64
		isPlausible bool
	}{
		{500, 1000, 0.5, true}, {570, 1000, 0.5, true}, {600, 1000, 0.5, false}, {400, 1000, 0.5, false},
		{0, 10, 0.5, true}, {0, 30, 0.5, false}, {3, 100, 0.001, true},
		{0, 10, 0, true}, {1, 1000, 0, false}, {10, 10, 1, true}, {999, 1000, 1, false}, {0, 0, 0.5, false},
	} {
		err := CheckShares(map[string]int{"a": c.got, "b": c.total - c.got}, map[string]float64{"a": c.share})
		if (err == nil) != c.isPlausible {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestPollBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		err := Poll(30*time.Second, func() error { attempts++; return io.EOF })
		if !errors.Is(err, io.EOF) || attempts < 100 || attempts > 160 {
			t.Errorf("%v after %d attempts, want EOF after about 150", err, attempts)
		}
	})
}

func TestEnvoyIsLinkedThroughASymbolicLink(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.WriteFile("private", nil, 0o755), os.Symlink("private", "link")); err != nil {
		t.Fatal(err)
	}
	if _, err := linkOrCopy("link", "envoy"); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Lstat("envoy"); err != nil || !info.Mode().IsRegular() {
		t.Errorf("got %v, %v; want a regular file", info, err)
	}
}
