#!/bin/bash
# Runs the cluster tests: brings a kind cluster up, the images into it, the tests
# through, and the cluster down again. `make test-kind` calls it.
#
# MODE is a directory of modes/: the agents are installed as it says, and without
# ONLY the scenarios run that drain, roll out and exchange agents.
# RELEASE=first runs them with the agents of the first release, to compare with.
# KEEP=1 leaves the cluster as it is, for another run or to look at it;
# kind/cluster.sh down ends it. ONLY is a pattern of tests, as go test -run takes it.
# The settings of the cluster itself are in kind/cluster.sh.
set -euo pipefail
cd "$(dirname "$0")/../.."
cluster=daemonset/e2e/kind/cluster.sh
if [ -n "${MODE:-}" ]; then
	[ -f "daemonset/e2e/modes/$MODE/kustomization.yaml" ] || {
		echo "MODE=$MODE is none of: $(cd daemonset/e2e/modes && echo *)" >&2
		exit 2
	}
	if [ "$MODE" = lean ]; then
		export KIND_WORKERS=5
		ONLY=${ONLY:-TestLeanWatch}
	fi
	ONLY=${ONLY:-'^(TestFirstCallOnAFreshCluster|TestDrainOfEachWorker|TestRollingUpdates|TestRollingUpdateOfTheAgents|TestRedirected.*|TestUninstall.*)$'}
fi

make --no-print-directory image IMAGE=fingerpost:kind
# By the name that the injection gives it, so that nothing has to be set.
make --no-print-directory image-envoy ENVOY_IMAGE=docker.io/envoyproxy/envoy:distroless-v1.40.0
CGO_ENABLED=0 go build -trimpath -tags grpcnotrace -ldflags '-s -w' -o bin/workload ./daemonset/e2e/workload
bin/image -o bin/workload-image.tar -name workload:kind -entrypoint /workload bin/workload=/workload

[ -n "${KEEP:-}" ] || trap '$cluster down' EXIT
$cluster up
eval "$($cluster env)"
daemonset/e2e/application/image.sh bin/application-image.tar
images=(bin/fingerpost-image.tar bin/envoy-image.tar bin/workload-image.tar bin/application-image.tar)
if [ -z "${MODE:-}" ]; then
	daemonset/e2e/conformance-image.sh bin/conformance-image.tar
	images+=(bin/conformance-image.tar)
fi
$cluster load "${images[@]}"
if [ "${MODE:-}" = redirect ]; then
	# On a node that is a machine systemd mounts it.
	for node in $(kubectl get nodes -o name); do
		docker exec "${node#node/}" sh -c 'mountpoint -q /sys/fs/bpf || mount -t bpf bpf /sys/fs/bpf'
	done
fi
go test -tags kind -v -count 1 -timeout 2h ${ONLY:+-run "$ONLY"} ./daemonset/e2e
