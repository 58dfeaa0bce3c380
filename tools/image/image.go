package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// image holds an image's metadata.
type image struct {
	name       string // with a tag
	entrypoint []string
	args       []string
	labels     map[string]string
}

// plainImage has no artifactType in an index. Older versions of skopeo drop that field, which changes the digest.
type plainImage struct{ v1.Image }

func (plainImage) ArtifactType() (string, error) { return "", nil }

// write builds the archive from each architecture's files. It returns the digest of the image or multi-arch index, and
// the compressed size of the layers in bytes.
func (i image) write(roots map[string]tree, file string) (digest string, size int64, err error) {
	var images []mutate.IndexAddendum
	for _, arch := range slices.Sorted(maps.Keys(roots)) {
		img, err := i.build(roots[arch], arch)
		if err != nil {
			return "", 0, err
		}
		layers, err := img.Layers()
		if err != nil {
			return "", 0, err
		}
		n, err := layers[0].Size()
		if err != nil {
			return "", 0, err
		}
		size += n
		images = append(images, mutate.IndexAddendum{Add: plainImage{img}, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}})
	}
	tag, err := name.NewTag(i.name)
	if err != nil {
		return "", 0, err
	}
	dir, err := os.MkdirTemp(filepath.Dir(file), ".image-")
	if err != nil {
		return "", 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	// containerd reads the name from the first annotation and expects Docker's spelling of Docker Hub. Other tools read
	// the tag from the second.
	full := strings.Replace(tag.Name(), "index.docker.io/", "docker.io/", 1)
	at, err := layout.Write(dir, empty.Index)
	if err != nil {
		return "", 0, err
	}
	names := layout.WithAnnotations(map[string]string{
		"io.containerd.image.name":          full,
		"org.opencontainers.image.ref.name": tag.TagStr(),
	})
	var written interface{ Digest() (v1.Hash, error) }
	if len(images) == 1 {
		img := images[0].Add.(v1.Image)
		written = img
		err = errors.Join(at.AppendImage(img, names), writeDockerManifest(img, i.name, filepath.Join(dir, "manifest.json")))
	} else {
		index := mutate.AppendManifests(mutate.IndexMediaType(empty.Index, types.OCIImageIndex), images...)
		written = index
		err = at.AppendIndex(index, names)
	}
	if err != nil {
		return "", 0, err
	}
	tmp := filepath.Join(dir, "archive")
	if err := pack(dir, tmp); err != nil {
		return "", 0, err
	}
	sum, err := written.Digest()
	if err != nil {
		return "", 0, err
	}
	return sum.String(), size, os.Rename(tmp, file)
}

func (i image) build(root tree, arch string) (v1.Image, error) {
	var content bytes.Buffer
	if err := root.tar(&content); err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromOpener(
		func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content.Bytes())), nil },
		tarball.WithCompressionLevel(gzip.BestCompression), tarball.WithCompressedCaching, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	img, err := mutate.AppendLayers(mutate.MediaType(mutate.ConfigMediaType(empty.Image, types.OCIConfigJSON), types.OCIManifestSchema1), layer)
	if err != nil {
		return nil, err
	}
	config, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture = "linux", arch
	config.Config.Entrypoint, config.Config.Cmd, config.Config.Labels = i.entrypoint, i.args, i.labels
	config.Config.Env = []string{"PATH=/"}
	return mutate.ConfigFile(img, config)
}

// writeDockerManifest writes the manifest.json that docker load needs before version 25.
func writeDockerManifest(img v1.Image, name, file string) error {
	config, err := img.ConfigName()
	if err != nil {
		return err
	}
	layers, err := img.Layers()
	if err != nil {
		return err
	}
	blob := func(h v1.Hash) string { return "blobs/" + h.Algorithm + "/" + h.Hex }
	m := struct {
		Config   string
		RepoTags []string
		Layers   []string
	}{Config: blob(config), RepoTags: []string{name}}
	for _, l := range layers {
		h, err := l.Digest()
		if err != nil {
			return err
		}
		m.Layers = append(m.Layers, blob(h))
	}
	text, err := json.Marshal([]any{m})
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}

// pack writes the files under dir to a tar archive, sorted by name and without timestamps or owners.
func pack(dir, file string) (err error) {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	out := tar.NewWriter(f)
	err = filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil || p == dir || p == file {
			return err
		}
		rel, err := filepath.Rel(dir, p)
		if err != nil {
			return err
		}
		if d.IsDir() { // skopeo gives a directory without an entry to root, which fails for other users
			return out.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: rel + "/", Mode: 0o755, Format: tar.FormatUSTAR})
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if err := out.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: rel, Mode: 0o644, Size: info.Size(), Format: tar.FormatUSTAR}); err != nil {
			return err
		}
		src, err := os.Open(p)
		if err != nil {
			return err
		}
		_, err = io.Copy(out, src)
		if err = errors.Join(err, src.Close()); err != nil {
			return fmt.Errorf("%s: %w", rel, err)
		}
		return nil
	})
	return errors.Join(err, out.Close())
}
