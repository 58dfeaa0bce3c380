#!/bin/bash
# Creates a kind cluster, loads the images, runs the cluster tests and deletes the cluster.
#
#	run.sh          all tests (make test-kind)
#	run.sh smoke    only TestSmoke and its images (make test-kind-smoke); ignores GROUP, MODE and ONLY
#
#  GROUP          a group of tests in groups.txt. It cannot be combined with MODE or ONLY.
#  MODE           a directory under modes/ with which to install the agents, instead of the default chart. Unless ONLY
#                 is set, only the drain, rollout, agent replacement and uninstall scenarios run.
#  KEEP=1         keeps the cluster for another run or for debugging. Delete it with kind/cluster.sh down.
#  ONLY           a go test -run pattern.
#  STOCK_ENVOY=1  pulls the upstream Envoy image instead of building one. Requires KIND_NODE_IMAGE.
#
# The groups flux and argocd require KIND_NODE_IMAGE, and GITOPS_REPOSITORY: the URL of a public Git repository that has
# the checked-out commit.
#
# See kind/cluster.sh for the cluster's own settings.
set -euo pipefail
cd "$(dirname "$0")/../.."
. daemonset/e2e/goenv.sh
cluster=daemonset/e2e/kind/cluster.sh
suite=${*:-all}
case $suite in
all) timeout=4h ;;
smoke)
	unset GROUP MODE
	ONLY='^TestSmoke$' timeout=20m
	;;
*)
	echo "usage: run.sh [smoke]" >&2
	exit 2
	;;
esac
if [ -n "${GROUP:-}" ]; then
	groups=daemonset/e2e/groups.txt
	tests=$(awk '$1 == ENVIRON["GROUP"] && $1 !~ /^#/ { print $2 }' $groups | paste -sd '|')
	if [ -z "$tests" ]; then
		names=$(awk 'NF && $1 !~ /^#/ { print $1 }' $groups | sort -u | paste -sd ' ')
		echo "invalid GROUP=$GROUP: must be one of $names" >&2
		exit 2
	fi
	if [ -n "${MODE:-}${ONLY:-}" ]; then
		echo "GROUP cannot be combined with MODE or ONLY: unset them, or select tests with ONLY instead" >&2
		exit 2
	fi
	ONLY="^($tests)\$"
	timeout=2h
	case $GROUP in
	lean) export MODE=lean ;;
	smoke | faults) suite=smoke timeout=20m ;;
	flux | argocd)
		if [ -z "${KIND_NODE_IMAGE:-}" ] || [ -z "${GITOPS_REPOSITORY:-}" ]; then
			echo "GROUP=$GROUP requires KIND_NODE_IMAGE and GITOPS_REPOSITORY, because it downloads the controllers and the chart" >&2
			exit 2
		fi
		export KIND_EXTERNAL_DNS=1
		suite=smoke timeout=30m
		;;
	esac
fi
if [ -n "${MODE:-}" ]; then
	[ -f "daemonset/e2e/modes/$MODE/kustomization.yaml" ] || {
		echo "invalid MODE=$MODE: must be one of $(cd daemonset/e2e/modes && echo *)" >&2
		exit 2
	}
	if [ "$MODE" = lean ]; then
		export KIND_WORKERS=5
		ONLY=${ONLY:-TestLeanWatch}
	fi
	ONLY=${ONLY:-'^(TestFirstCallOnAFreshCluster|TestDrainOfEachWorker|TestRollingUpdates|TestRollingUpdateOfTheAgents|TestUninstall.*)$'}
fi
if [ -n "${STOCK_ENVOY:-}" ] && [ -z "${KIND_NODE_IMAGE:-}" ]; then
	echo "STOCK_ENVOY requires KIND_NODE_IMAGE, because the offline cluster cannot reach a registry" >&2
	exit 2
fi

go run ./tools/bring helm
make --no-print-directory image IMAGE=fingerpost:kind ARCHS=host
# Use the default name of the injected image, so that no override is needed.
envoy=docker.io/envoyproxy/envoy:distroless-v1.40.2
[ -n "${STOCK_ENVOY:-}" ] || make --no-print-directory image-envoy ENVOY_IMAGE=$envoy
go build -ldflags '-s -w' -o bin/workload ./daemonset/e2e/workload
bin/image -o bin/workload-image.tar -name workload:kind -entrypoint /workload bin/workload=/workload

[ -n "${KEEP:-}" ] || trap '$cluster down' EXIT
$cluster up
eval "$($cluster env)"
images=(bin/fingerpost-image.tar bin/workload-image.tar)
if [ -n "${STOCK_ENVOY:-}" ]; then
	# Pull now, so that the download does not count against a test's timeout.
	kind get nodes --name "$KIND_NAME" | xargs -I{} docker exec {} crictl pull $envoy
else
	images+=(bin/envoy-image.tar)
fi
if [ "$suite" = all ]; then
	go run ./tools/bring servers # for the registry
	daemonset/e2e/application/image.sh bin/application-image.tar
	images+=(bin/application-image.tar)
	if [ -z "${MODE:-}" ]; then
		daemonset/e2e/conformance-image.sh bin/conformance-image.tar
		images+=(bin/conformance-image.tar)
	fi
fi
$cluster load "${images[@]}"
# A missing tool must fail a test, not skip it.
FINGERPOST_REQUIRE_TOOLS=1 go test -tags kind,grpcnotrace -v -count 1 -timeout "$timeout" ${ONLY:+-run "$ONLY"} ./daemonset/e2e
