package refdocs

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

const root = "../.."

func TestPagesAreUpToDate(t *testing.T) {
	for page, generate := range map[string]func(fs.FS) (string, error){
		"annotations": func(fs.FS) (string, error) { return render("annotations", keys) },
		"helm-values": helmPage,
		"metrics":     metricsPage,
	} {
		t.Run(page, func(t *testing.T) {
			text, err := generate(os.DirFS(root))
			if err != nil {
				t.Fatal(err)
			}
			golden.Check(t, root+"/docs/reference/"+page+".md", text)
		})
	}
}

// The test of the manual's links then checks each problem's anchor.
func TestTableOfProblemsIsUpToDate(t *testing.T) {
	text, err := withProblems(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, root+"/"+troubleshootingPage, text)
}

func TestTableOfLimitsIsUpToDate(t *testing.T) {
	text, err := withLimits(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, root+"/"+limitsPage, text)
}

func TestTableOfAgentOutagesIsUpToDate(t *testing.T) {
	text, err := withAgentOutages(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, root+"/"+failureModesPage, text)
}

// A key that is missing from the table would be reported as unknown.
func TestDocumentedPlacesAreThoseOfTheTable(t *testing.T) {
	documented := map[string]annotations.Place{}
	for _, k := range slices.Concat(keys["Labels"], keys["Discovery"], keys["Traffic"], keys["Sidecar"]) {
		for word, place := range map[string]annotations.Place{
			"Pod": annotations.OnPod, "workload": annotations.OnWorkload, "Service": annotations.OnService, "Namespace": annotations.OnNamespace,
		} {
			if strings.Contains(k.On, word) {
				documented["fingerpost.dev/"+k.Name] |= place
			}
		}
	}
	inTable := map[string]annotations.Place{}
	for _, k := range annotations.Keys {
		inTable[k.Name] = k.On
	}
	if !maps.Equal(documented, inTable) {
		t.Errorf("keys.go has %v\nannotations.Keys has %v", documented, inTable)
	}
	for _, k := range keys["Managed"] {
		isOnWorkload := k.On == "Workload" || strings.HasPrefix(k.On, "Agent")
		if isOnWorkload && !slices.Contains(annotations.Managed, "fingerpost.dev/"+k.Name) {
			t.Errorf("annotations.Managed lacks %s", k.Name)
		}
	}
}

func TestEveryKeyIsDocumented(t *testing.T) {
	const prefix = "fingerpost.dev/"
	usedIn := map[string]string{}
	for _, key := range annotations.Keys { // built from a prefix, so the pattern misses them
		usedIn[strings.TrimPrefix(key.Name, prefix)] = "internal/annotations"
	}
	// API groups such as policy.fingerpost.dev/v1alpha1 are not keys.
	pattern := regexp.MustCompile(`[^.]fingerpost\.dev/([\w-]+)`)
	for _, ext := range []string{".go", ".yaml", ".tpl"} {
		err := walkSources(os.DirFS(root), ext, func(file string, text []byte) error {
			for _, m := range pattern.FindAllSubmatch(text, -1) {
				if name := string(m[1]); !strings.HasSuffix(name, "-") { // skip the start of a computed key
					usedIn[name] = file
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	documented := map[string]bool{}
	for _, section := range keys {
		for _, k := range section {
			documented[k.Name] = true
			if usedIn[k.Name] == "" {
				t.Errorf("keys.go lists %s%s, which no code uses", prefix, k.Name)
			}
		}
	}
	for name, file := range usedIn {
		if !documented[name] {
			t.Errorf("%s uses %s%s: add it to keys.go", file, prefix, name)
		}
	}
}
