// Envoycheck fails if Docker Hub has a newer patch release of the default sidecar image. Envoy ships security fixes as
// patch releases, and neither Dependabot nor govulncheck sees the image.
//
//	go run ./tools/envoycheck
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	err := check(ctx, "https://hub.docker.com", wellknown.SidecarImage)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "envoycheck:", err)
		os.Exit(1)
	}
	fmt.Println(wellknown.SidecarImage, "is the latest patch release")
}

// imageName matches an image's repository, its tag up to the patch number, and that number.
var imageName = regexp.MustCompile(`^docker\.io/([^:]+):(.*\d+\.\d+\.)(\d+)$`)

// check returns an error unless an image is the latest patch release of its minor version.
func check(ctx context.Context, hub, image string) error {
	match := imageName.FindStringSubmatch(image)
	if match == nil {
		return fmt.Errorf("invalid image %s: must be on docker.io, with a tag that ends in a version", image)
	}
	repository, prefix := match[1], match[2]
	pinned, err := strconv.Atoi(match[3])
	if err != nil {
		return err
	}
	tags, err := listTags(ctx, hub, repository, prefix)
	if err != nil {
		return fmt.Errorf("failed to list the tags of %s: %w", repository, err)
	}
	var patches []int
	for _, tag := range tags {
		suffix, isSameMinor := strings.CutPrefix(tag, prefix)
		patch, err := strconv.Atoi(suffix)
		if isSameMinor && err == nil {
			patches = append(patches, patch)
		}
	}
	// Otherwise a change in Docker Hub's API or in Envoy's tags would make the check pass forever.
	if !slices.Contains(patches, pinned) {
		return fmt.Errorf("the registry does not list %s", image)
	}
	if latest := slices.Max(patches); latest > pinned {
		return fmt.Errorf("%s%d is newer than %s: update Envoy as docs/internals/dependencies.md describes",
			prefix, latest, image)
	}
	return nil
}

// listTags returns the tags of a repository that contain a text.
func listTags(ctx context.Context, hub, repository, text string) (tags []string, _ error) {
	query := url.Values{"name": {text}, "page_size": {"100"}}
	next := hub + "/v2/repositories/" + repository + "/tags?" + query.Encode()
	for next != "" {
		page, err := getPage(ctx, next)
		if err != nil {
			return nil, err
		}
		for _, tag := range page.Results {
			tags = append(tags, tag.Name)
		}
		next = page.Next
	}
	return tags, nil
}

type tagPage struct {
	Next    string // a URL; empty on the last page
	Results []struct{ Name string }
}

func getPage(ctx context.Context, address string) (*tagPage, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", address, response.Status)
	}
	var page tagPage
	if err := json.NewDecoder(response.Body).Decode(&page); err != nil {
		return nil, err
	}
	return &page, nil
}
