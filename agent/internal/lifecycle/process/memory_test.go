package process

import (
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/internal/notify"
)

func residentFileMemory(t *testing.T) (kB int) {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), "RssFile:")
	if _, err := fmt.Sscanf(rest, "%d kB", &kB); err != nil {
		t.Fatal(err)
	}
	return kB
}

func TestUnmapProgramReleasesPages(t *testing.T) {
	before := residentFileMemory(t)
	if err := unmapBinary(); err != nil {
		t.Fatal(err)
	}
	if after := residentFileMemory(t); after >= before {
		t.Errorf("%d kB of files are resident, there were %d", after, before)
	}
}

func wantGCPercent(t *testing.T, percent int) {
	t.Helper()
	if now := gcPercent(); now != percent {
		t.Errorf("GOGC is %d, want %d", now, percent)
	}
}

func TestGCPercentIsHalvedUnderLoad(t *testing.T) {
	for usual, halved := range map[int]int{40: 20, -1: -1} {
		before := debug.SetGCPercent(usual)
		synctest.Test(t, func(t *testing.T) {
			var loaded notify.Flag
			go HalveGCPercentWhile(t.Context(), &loaded)
			for range 2 {
				synctest.Wait()
				wantGCPercent(t, usual)
				loaded.Set(true)
				synctest.Wait()
				wantGCPercent(t, halved)
				loaded.Set(false)
			}
		})
		wantGCPercent(t, usual)
		debug.SetGCPercent(before)
	}
}

func TestGCPercentIsRaisedForAWhile(t *testing.T) {
	const usual = 50
	defer debug.SetGCPercent(debug.SetGCPercent(usual))
	synctest.Test(t, func(t *testing.T) {
		want := func(percent int) { t.Helper(); wantGCPercent(t, percent) }
		restore := RaiseGCPercent()
		want(resumeGCPercent)
		restore()
		want(usual)
		RaiseGCPercent()
		want(resumeGCPercent)
		time.Sleep(resumeTimeout)
		synctest.Wait()
		want(usual)
		for _, own := range []int{-1, 2 * resumeGCPercent} { // set by the user
			debug.SetGCPercent(own)
			RaiseGCPercent()
			want(own)
		}
	})
}
