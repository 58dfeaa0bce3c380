#!/bin/bash
# Runs each fuzz target of the packages, because go test fuzzes only one at a time. Fails after all have run.
#
#	tools/scripts/fuzz.sh TIME-PER-TARGET PACKAGE...
set -euo pipefail
cd "$(dirname "$0")/../.."
die() { echo "fuzz: $*" >&2; exit 1; }

files=$(go list -f '{{range .TestGoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{println .}}{{end}}' "${@:2}")
count=0 failed=()
while IFS=: read -r file declaration; do
	dir=.$(dirname "${file#"$PWD"}") target=${declaration#func } count=$((count + 1))
	echo "== $dir $target"
	go test "$dir" -run '^$' -fuzz "^$target\$" -fuzztime "$1" </dev/null || failed+=("$dir:$target")
done < <(printf %s "$files" | xargs -r -d '\n' grep -HoE '^func Fuzz\w*')
[ "$count" != 0 ] || die "no fuzz targets in ${*:2}"
[ ${#failed[@]} = 0 ] || die "failed: ${failed[*]}"
