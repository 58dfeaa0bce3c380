package budget_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
)

func newLedger[K comparable](b *budget.Book, size int) *budget.Ledger[K] {
	return budget.NewLedger[K](b, &budget.Limit{Name: "test", Size: size}, nil)
}

func TestOlderObjectsFitFirstAndALargeOneBlocksNothing(t *testing.T) {
	l := newLedger[string](budget.NewBook(budget.Scale{}), 10)
	set := func(name string, age, bytes int, isOptional bool) []string {
		return l.Set(name, budget.Charge{
			Namespace: "tenant", Name: name, Bytes: bytes, IsOptional: isOptional, Created: time.Unix(int64(100-age), 0),
		})
	}
	want := func(refused string) {
		t.Helper()
		names := slices.DeleteFunc([]string{"huge", "new", "old", "optional", "other"}, func(n string) bool { return !l.Refuses(n) })
		if got := strings.Join(names, " "); got != refused {
			t.Errorf("refused %q, want %q", got, refused)
		}
	}
	set("huge", 9, 11, false)
	set("optional", 8, 4, true)
	set("new", 1, 6, false)
	l.Set("other", budget.Charge{Namespace: "shop", Name: "other", Bytes: 10})
	want("huge")
	if changed := set("old", 5, 7, false); !slices.Equal(changed, []string{"new", "optional"}) {
		t.Errorf("changed: %q", changed)
	}
	want("huge new optional")
	l.Remove("old")
	want("huge")
}

func TestVerdictsAtStartupDependOnlyOnTheCurrentCharges(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	l, charges, told := newLedger[int](budget.NewBook(budget.Scale{}), 100), map[int]budget.Charge{}, map[int]bool{}
	for step := range 2000 {
		key := random.IntN(30)
		charges[key] = budget.Charge{
			Namespace: fmt.Sprint(random.IntN(2)), Name: fmt.Sprint(key), Bytes: max(0, random.IntN(50)-10),
			IsOptional: random.IntN(4) == 0, Created: time.Unix(random.Int64N(5), 0),
		}
		for _, changed := range l.Set(key, charges[key]) {
			told[changed] = !told[changed]
		}
		told[key] = l.Refuses(key)
		restarted := newLedger[int](budget.NewBook(budget.Scale{}), 100)
		for k, c := range charges {
			restarted.Set(k, c)
		}
		for k := range maps.Keys(charges) {
			if want := restarted.Refuses(k); l.Refuses(k) != want || told[k] != want {
				t.Fatalf("step %d: %d is refused: %t, as reported: %t, after a restart: %t", step, k, l.Refuses(k), told[k], want)
			}
		}
	}
}

func TestWhatIsInEffectStaysInEffect(t *testing.T) {
	const size, hardSize = 200, 200 + 2*budget.HeadroomPercent
	random := rand.New(rand.NewPCG(1, 2))
	book, charges := budget.NewBook(budget.Scale{}), map[int]budget.Charge{}
	l := newLedger[int](book, size)
	book.Open()
	inEffect := func() (keys []int, bytes int) {
		for key, c := range charges {
			if c.Bytes > 0 && !l.Refuses(key) {
				keys, bytes = append(keys, key), bytes+c.Bytes
			}
		}
		slices.Sort(keys)
		return keys, bytes
	}
	for step := range 3000 {
		before, bytes := inEffect()
		key := random.IntN(20)
		old := charges[key]
		charges[key] = budget.Charge{Name: fmt.Sprint(key), Bytes: max(0, random.IntN(60)-15), Created: time.Unix(random.Int64N(5), 0)}
		l.Set(key, charges[key])
		after, total := inEffect()
		for _, k := range before {
			mayGo := k == key && (charges[key].Bytes == 0 || bytes-old.Bytes+charges[key].Bytes > hardSize)
			if !slices.Contains(after, k) && !mayGo {
				t.Fatalf("step %d: a change of %d has displaced %d", step, key, k)
			}
		}
		for k, c := range charges {
			if l.Refuses(k) && total+c.Bytes <= size || total > hardSize {
				t.Fatalf("step %d: %d bytes are in effect, and %d with %d bytes is refused: %t", step, total, k, c.Bytes, l.Refuses(k))
			}
		}
		if step%7 != 0 {
			continue
		}
		verdicts := book.Verdicts()
		book = budget.NewBook(budget.Scale{})
		book.Restore(verdicts)
		l = newLedger[int](book, size)
		for k, c := range charges {
			l.Set(k, c)
		}
		book.Open()
		if restarted, _ := inEffect(); !slices.Equal(restarted, after) {
			t.Fatalf("step %d: %v are in effect after a restart, and %v before", step, restarted, after)
		}
	}
}

func TestSizeOfCountsEverythingThatAValueReferences(t *testing.T) {
	type inner struct{ text string }
	type outer struct {
		list []inner
		more *inner
		any  any
		at   time.Time
		set  map[string]string
	}
	long := strings.Repeat("x", 1000)
	size := budget.SizeOf(&outer{[]inner{{long}, {long}}, &inner{long}, inner{long}, time.Now(), map[string]string{long: long}})
	if size < 6000 || size > 6400 {
		t.Errorf("%d bytes, want slightly more than 6,000", size)
	}
}
