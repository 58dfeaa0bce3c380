package view

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode"

	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// warningsKey is the context key for a request's *warnings.
type warningsKey struct{}

// warnings names the nodes that are missing from a response.
type warnings []string

func (w *warnings) add(text string) {
	if !slices.Contains(*w, text) {
		*w = append(*w, text)
	}
}

// write adds Kubernetes API warnings, which kubectl prints too. Proxies limit the size of headers.
func (w *warnings) write(h http.Header) {
	const maxWarnings, maxLength, code = 10, 300, 299
	texts := *w
	if more := len(texts) - maxWarnings; more > 0 {
		texts = append(texts[:maxWarnings:maxWarnings], format.Plural(more, "more node")+" could not be read")
	}
	for _, text := range texts {
		words := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), unicode.IsControl)
		if header, err := utilnet.NewWarningHeader(code, "", fmt.Sprintf("%.*s", maxLength, strings.Join(words, " "))); err == nil {
			h.Add("Warning", header)
		}
	}
}
