#!/bin/bash
# Writes dagre with its licence to the file $1, for go generate.
set -euo pipefail
root=$(dirname "$0")/../../..
dagre=$(cd "$root" && go run ./tools/bring -path dagre)/node_modules/@dagrejs/dagre
if [ ! -e "$dagre" ]; then
	echo "dagre is not installed, run: go run ./tools/bring dagre" >&2
	exit 1
fi
{
	echo "/*! @dagrejs/dagre $(node -p 'require(process.argv[1]).version' "$dagre/package.json"), copied by tools/pins/dagre/copy.sh"
	echo
	cat "$dagre/LICENSE"
	echo "*/"
	grep -v -e '^//# sourceMappingURL=' -e '^/\*! For license information' "$dagre/dist/dagre.esm.js"
} >"$1"
