#!/bin/bash
# Runs make targets, and prints the wall and CPU time of each. Fails if one of them fails, after all have run.
#
#	tools/scripts/steps.sh TARGET [BACKGROUND-TARGET...]
#
# The background targets run one after the other, on the CPU time that the first leaves idle. Their output follows at
# the end.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit

# step TARGET [WRAPPER...]
step() {
	local TIMEFORMAT="== $1: %0R s, CPU %0U s user and %0S s system" status=0
	echo "== $1"
	time "${@:2}" make --no-print-directory "$1" || status=1
	[ $status = 0 ] || echo "== $1: FAILED"
	return $status
}

log=$(mktemp) || exit
trap 'rm -f "$log"' EXIT
status=0
(
	trap - INT # background commands would ignore Ctrl-C
	failed=0
	for target in "${@:2}"; do
		step "$target" env CGO_ENABLED=0 go run -trimpath ./test/runtests/idle || failed=1
	done
	exit $failed
) >"$log" 2>&1 &
step "$1" || status=1
wait $! || status=1
cat "$log"
exit $status
