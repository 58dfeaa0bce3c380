#!/bin/bash
# Runs the usual linter of each language on all code that git does not ignore.
# Fails if one of them finds something, after all of them have run.
set -euo pipefail
cd "$(dirname "$0")/../.."
fail=0

path() { go run ./tools/bring -path "$1"; }

# lint PATTERN... -- COMMAND...: runs the command on the files, if there are any
lint() {
	local file files=() patterns=()
	while [ "$1" != -- ]; do
		patterns+=("$1")
		shift
	done
	shift
	while IFS= read -r -d '' file; do
		[ ! -e "$file" ] || files+=("$file") # removed, and not yet committed
	done < <(git ls-files -z --cached --others --exclude-standard "${patterns[@]}")
	[ ${#files[@]} = 0 ] || "$@" "${files[@]}" || fail=1
}

# Each checkout needs its own cache. Cached findings have absolute paths, at which golangci-lint looks for their nolint
# comments.
cache=${GOLANGCI_LINT_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/golangci-lint}/checkouts$PWD
GOLANGCI_LINT_CACHE=$cache "$(path golangci-lint)" run --allow-parallel-runners ./... || fail=1

lint 'xds/module/*.c' -- clang-tidy-22 --quiet

lint '*.py' -- "$(path ruff)" check --no-cache --quiet

eslint=$(path eslint)/node_modules
export NODE_PATH=$eslint
lint '*.js' '*.cjs' '*.mjs' -- "$eslint/.bin/eslint" --config tools/pins/eslint/eslint.config.js --no-warn-ignored --max-warnings 0

tsc=$(path typescript)/node_modules/.bin/tsc
lint '*tsconfig.json' -- "$tsc" --project

shellcheck=$(path shellcheck)
if [ -x "$shellcheck" ]; then
	lint '*.sh' .ci/run -- "$shellcheck"
else
	echo "lint: shell scripts were not checked: PyPI has no shellcheck for this architecture" >&2
fi

lint '.github/workflows/*.yml' -- "$(path actionlint)" -shellcheck "$shellcheck"
exit $fail
