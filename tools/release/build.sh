#!/bin/bash
# Builds the release artifacts in bin/release from a clean checkout. Called by make release.
#
#	VERSION     v1.2.3 or v1.2.3-rc.1; by default the tag of the commit
#	IMAGE       name of the image without its tag, as its users pull it
#	REPOSITORY  URL of the GitHub repository that will host the release; by default derived from the module path
#
# The output is reproducible for a given commit, Go version and these variables.
set -euo pipefail
cd "$(dirname "$0")/../.."

version=${VERSION:-$(git describe --tags --exact-match 2>/dev/null || true)}
image=${IMAGE:-fingerpost} repository=${REPOSITORY:-https://$(go list -m)}
out=bin/release
build=$out/build bundle=$out/build/fingerpost-$version
die() { echo "release: $*" >&2; exit 1; }
make() { command make --no-print-directory "$@"; }
# pack DIR PATH...: writes a reproducible archive of the paths in DIR
pack() { tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner --mode=go=rX,u+rw --mtime=@0 -c "${@:2}" | gzip -9n; }
# compile PACKAGE OS-ARCH FILE: builds a binary, and writes its licenses next to it
compile() {
	make build notices MAIN="$1" GOOS="${2%-*}" GOARCH="${2#*-}" VERSION="$version" PROGRAM="$3"
	cp LICENSE "$(dirname "$3")"
}
# pack_image DIR BINARY FLAG...: builds a multi-arch image from DIR/linux-ARCH
pack_image() {
	local dir="$1/linux-{arch}"
	bin/image -arch amd64,arm64 -entrypoint "/$2" "${@:3}" "$dir/$2=/$2" \
		"$dir/LICENSE=/licenses/LICENSE" "$dir/THIRD_PARTY_NOTICES=/licenses/THIRD_PARTY_NOTICES"
}

[[ $version =~ ^v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$ ]] ||
	die "VERSION is ${version:-missing, and the commit has no tag}: set VERSION=v1.2.3"
[[ ${image##*/} != *[:@]* ]] || die "invalid IMAGE $image: omit the tag, which is VERSION"
[ -z "$(git status --porcelain)" ] || die "the checkout has uncommitted changes; commit or stash them so that the release is reproducible"
changes=$(tools/release/changes.sh "$version" "$repository" <CHANGELOG.md)

rm -rf "$out"
mkdir -p "$bundle/bin"
# The agent runs only on Linux. The other binaries are the kubectl plugin.
for platform in linux-amd64 linux-arm64 darwin-amd64 darwin-arm64 windows-amd64; do
	echo "release: building the binary for $platform"
	dir=$build/$platform program=fingerpost
	[ "${platform%-*}" != windows ] || program=kubectl-fingerpost.exe
	compile ./cmd/fingerpost "$platform" "$dir/$program"
	pack "$dir" . >"$out/krew-$version-$platform.tar.gz" # krew rejects archives that contain links
	[ "$program" != fingerpost ] || ln -s fingerpost "$dir/kubectl-fingerpost"
	pack "$dir" . >"$out/fingerpost-$version-$platform.tar.gz"
done
tools/release/krew.sh "$version" "$repository" "$out"/krew-*.tar.gz >"$out/fingerpost.yaml"

echo "release: building the images"
make bin/image
digest=$(pack_image "$build" fingerpost -o "$out/fingerpost-$version-image.tar" -name "$image:$version" -arg agent \
	-label org.opencontainers.image.title=fingerpost -label "org.opencontainers.image.version=$version" | cut -d' ' -f2)
cp "$out/fingerpost-$version-image.tar" "$bundle/bin/fingerpost-image.tar"
for platform in linux-amd64 linux-arm64; do
	compile ./examples/shop "$platform" "$build/shop/$platform/shop"
done
pack_image "$build/shop" shop -o "$bundle/bin/shop-image.tar" -name shop:example

# The bundle has the paths of a checkout, so that the commands in the docs and in the CLI's advice work in both.
echo "release: building the chart and the bundle"
git archive HEAD LICENSE '*.md' docs examples daemonset/{base,chart,components,overlays,e2e/application} ':!*_test.go' |
	tar -C "$bundle" -x
# Point the manifests at the released image. The chart's default tag is its version.
chart=$bundle/daemonset/chart
sed -i "s|^  repository: .*|  repository: \"${IMAGE:-}\"|" "$chart/platforms/default.yaml"
sed -i "/make image/d; s|^  repository: .*|  repository: \"$image\"|; /^  tag: /d" "$chart/platforms/kind.yaml"
sed -i "/make image/d; s|^    newTag: kind|    newName: $image\n    newTag: $version|" "$bundle/daemonset/overlays/kind/kustomization.yaml"
cp LICENSE "$chart"
make chart VERSION="$version" CHART="$chart"
tar -C "$build" -xzf "bin/fingerpost-${version#v}.tgz"
pack "$build" fingerpost >"$out/fingerpost-${version#v}.tgz"
cp "$build/fingerpost/Chart.yaml" "$chart"
pack "$build" "fingerpost-$version" >"$out/fingerpost-$version-bundle.tar.gz"

echo "release: building the bill of materials"
go tool -modfile=tools/release/go.mod cyclonedx-gomod bin -json -noserial -output "$out/fingerpost-$version.cdx.json" -version "$version" "$build/linux-amd64/fingerpost"
sed -i "s/\"timestamp\": \"[^\"]*\"/\"timestamp\": \"$(TZ=UTC git log -1 --date=format-local:%Y-%m-%dT%H:%M:%SZ --format=%cd)\"/" "$out/fingerpost-$version.cdx.json"
rm -rf "$build"

cat >"$out/notes.md" <<NOTES
# Fingerpost $version

Unpack the bundle and the CLI for your platform:

\`\`\`sh
tar -xzf fingerpost-$version-bundle.tar.gz
tar -xzf fingerpost-$version-linux-amd64.tar.gz -C fingerpost-$version/bin
cd fingerpost-$version && export PATH="\$PWD/bin:\$PATH"
\`\`\`

Then follow \`docs/getting-started.md\` on kind, or \`docs/operations/install.md\` to install or upgrade on any cluster.

Image: \`$image@$digest\` (linux/amd64, linux/arm64)

## Changes
$changes
NOTES
(cd "$out" && sha256sum -- *.tar.gz *.tar *.tgz *.json *.yaml *.md >SHA256SUMS)
echo "release: start with $out/notes.md"
ls -1 "$out"
