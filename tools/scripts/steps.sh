#!/bin/bash
# Runs make targets, and prints the wall and CPU time of each. Fails if one of them fails, after all have run.
#
#	tools/scripts/steps.sh TARGET [BACKGROUND-TARGET...]
#
# The background targets run one after the other at a low priority, on the cores that the first leaves idle. Their
# output follows at the end.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit

# step NICENESS TARGET
step() {
	local TIMEFORMAT="== $2: %0R s, CPU %0U s user and %0S s system" status=0
	echo "== $2"
	time nice -n "$1" make --no-print-directory "$2" || status=1
	[ $status = 0 ] || echo "== $2: FAILED"
	return $status
}

log=$(mktemp) || exit
trap 'rm -f "$log"' EXIT
status=0
(
	trap - INT # background commands would ignore Ctrl-C
	failed=0
	for target in "${@:2}"; do step 19 "$target" || failed=1; done
	exit $failed
) >"$log" 2>&1 &
step 0 "$1" || status=1
wait $! || status=1
cat "$log"
exit $status
