#!/bin/bash
# A kind cluster for the tests of daemonset/e2e: one control plane, two workers.
#
#	cluster.sh prepare            build missing prerequisites (20 minutes or more on the first run)
#	cluster.sh up                 prepare, and start the cluster (under a minute)
#	cluster.sh env                print the environment for using it:  eval "$(cluster.sh env)"
#	cluster.sh load ARCHIVE...    load container images into the nodes
#	cluster.sh down               delete the cluster and stop everything that up started
#
# KIND_NAME            name of the cluster (fingerpost); each name is a separate cluster
# KIND_KUBERNETES      Kubernetes version: 1.37 (default) or 1.34
# KIND_WORKERS         number of workers (2, which most tests need)
# KIND_SUBNET          node CIDR (172.29.0.0/16)
# KIND_POD_SUBNET      pod CIDR (10.244.0.0/16)
# KIND_SERVICE_SUBNET  Service CIDR (10.96.0.0/16)
# KIND_DIR             state directory (${XDG_CACHE_HOME:-~/.cache}/fingerpost/kind)
# KIND_NODE_IMAGE      a stock node image such as kindest/node:v1.37.0, if a registry is
#                      reachable. It runs on the host's Docker. If unset, the image is built
#                      locally and runs on a dedicated dockerd, which requires root.
# KIND_CILIUM          replaces kindnet and kube-proxy with Cilium's latest chart, which translates
#                      ClusterIPs per "socket" or per "packet"; requires KIND_NODE_IMAGE
# KIND_EXTERNAL_DNS    if set, pods can resolve external names; requires KIND_NODE_IMAGE
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repository=$(cd "$here/../../.." && pwd)
# shellcheck source=daemonset/e2e/goenv.sh
. "$here/../goenv.sh"
# shellcheck source=daemonset/e2e/kind/tools.sh
. "$here/tools.sh"

export KIND_NAME=${KIND_NAME:-fingerpost} KIND_DIR=${KIND_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/fingerpost/kind}
subnet=${KIND_SUBNET:-172.29.0.0/16} pods=${KIND_POD_SUBNET:-10.244.0.0/16} services=${KIND_SERVICE_SUBNET:-10.96.0.0/16}
bridge=br-${KIND_NAME:0:12} # names of interfaces have 15 bytes
dockerd=$KIND_DIR/dockerd
# The tools in the node image.
node_tools=(kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubeadm kubectl etcd node)
mkdir -p "$KIND_DIR"
export KUBECONFIG=$KIND_DIR/$KIND_NAME.kubeconfig KIND_EXPERIMENTAL_DOCKER_NETWORK=kind-$KIND_NAME
[ -n "${KIND_NODE_IMAGE:-}" ] || export DOCKER_HOST=unix://$dockerd/docker.sock

say() { printf '%s kind: %s\n' "$(date +%T)" "$*" >&2; }
die() { echo "cluster.sh: $*" >&2; exit 1; }
kind() { "$(tool kind)" "$@"; }
kubectl() { "$(tool kubectl)" "$@"; }
running() { local pid; pid=$(cat "$dockerd/pid" 2>/dev/null) && [ "$(cat "/proc/$pid/comm" 2>/dev/null)" = dockerd ]; }

packages() {
	local p need=()
	for p in docker.io debootstrap mmdebstrap libseccomp-dev iptables iproute2 jq gcc pkg-config skopeo; do
		dpkg -s "$p" >/dev/null 2>&1 || need+=("$p")
	done
	[ ${#need[@]} = 0 ] && return
	[ "$(id -u)" = 0 ] || die "install Debian's packages: ${need[*]}"
	say "installing ${need[*]}"
	apt-get update -q >&2
	DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${need[@]}" >&2
}

# This dockerd has its own data, socket and runtime, and no default bridge, so it does not affect the host's Docker.
start_dockerd() {
	running && return
	local d=$dockerd i
	mkdir -p "$d"
	rm -f "$d/pid"
	(cd "$repository" && go build -o "$d/runtime" ./daemonset/e2e/kind/runtime)
	cat >"$d/daemon.json" <<-JSON
		{"data-root": "$d/data", "exec-root": "$d/exec", "pidfile": "$d/pid", "hosts": ["$DOCKER_HOST"], "bridge": "none",
		 "storage-driver": "overlay2", "default-runtime": "here", "runtimes": {"here": {"path": "$d/runtime"}}}
	JSON
	say "starting dockerd; its log is $d/log"
	# Debian's runc does not support CAP_BPF and would drop it from the nodes.
	RUNC=$(tool runc) setsid nohup dockerd --config-file "$d/daemon.json" >"$d/log" 2>&1 </dev/null &
	for ((i = 0; i < 150; i++)); do
		docker info >/dev/null 2>&1 && return
		sleep 0.2
	done
	die "dockerd is not responding: $(tail -n 1 "$d/log")"
}

# image prints the name of the node image, which is derived from its inputs.
image() {
	local sum versions
	versions=$(bring -path cluster "${node_tools[@]}") # each path contains the tool's version
	sum=$(cd "$here" && cat node-image.sh cni.yaml storage.yaml ./*/main.go - <<<"$versions" | sha256sum)
	echo "fingerpost/node:${sum:0:16}"
}

check_settings() {
	case ${KIND_CILIUM:-} in
	"" | socket | packet) ;;
	*) die "invalid KIND_CILIUM=$KIND_CILIUM: must be socket or packet" ;;
	esac
	if [ -n "${KIND_CILIUM:-}${KIND_EXTERNAL_DNS:-}" ] && [ -z "${KIND_NODE_IMAGE:-}" ]; then
		die "KIND_CILIUM and KIND_EXTERNAL_DNS require KIND_NODE_IMAGE, because the offline cluster cannot reach the internet"
	fi
}

prepare() {
	check_settings
	if [ -n "${KIND_NODE_IMAGE:-}" ]; then
		bring cluster kubectl
		return
	fi
	packages
	bring cluster "${node_tools[@]}" envoy
	start_dockerd
	docker image inspect "$(image)" >/dev/null 2>&1 || "$here/node-image.sh" "$(image)"
}

config() {
	local without_cni=false proxy_mode=iptables
	if [ -n "${KIND_CILIUM:-}" ]; then
		without_cni=true
		proxy_mode=none
	fi
	cat <<-YAML
		kind: Cluster
		apiVersion: kind.x-k8s.io/v1alpha4
		networking:
		  apiServerAddress: 127.0.0.1
		  disableDefaultCNI: $without_cni
		  kubeProxyMode: $proxy_mode
		  ipFamily: ipv4
		  podSubnet: $pods
		  serviceSubnet: $services
		containerdConfigPatches:
		- |
		  [plugins."io.containerd.grpc.v1.cri".registry]
		    config_path = "/etc/containerd/certs.d"
		kubeadmConfigPatches:
		- |
		  kind: KubeletConfiguration
		  apiVersion: kubelet.config.k8s.io/v1beta1
		  failCgroupV1: false
		nodes:
		- role: control-plane
	YAML
	for _ in $(seq "${KIND_WORKERS:-2}"); do echo "- role: worker"; done
}

# Isolate the cluster. Pod and Service addresses are unroutable from the host, and no traffic leaves the cluster's
# bridge, so a request to an unknown address cannot reach the host's network.
shut() {
	docker network inspect "$KIND_EXPERIMENTAL_DOCKER_NETWORK" >/dev/null 2>&1 ||
		docker network create -d bridge --subnet "$subnet" -o com.docker.network.bridge.name="$bridge" \
			-o com.docker.network.bridge.enable_ip_masquerade=true "$KIND_EXPERIMENTAL_DOCKER_NETWORK" >/dev/null
	iptables -C DOCKER-USER -i "$bridge" ! -o "$bridge" -j REJECT 2>/dev/null ||
		iptables -I DOCKER-USER -i "$bridge" ! -o "$bridge" -j REJECT
	ip route replace blackhole "$pods"
	ip route replace blackhole "$services"
}

# Make cluster DNS refuse external names immediately. By default it forwards them to the host's name server, which is
# unreachable, so every gRPC service config lookup (_grpc_config.cart) would wait for the resolver's timeout.
names() {
	kubectl -n kube-system create configmap coredns --dry-run=client -o yaml --from-file=Corefile=/dev/stdin <<-COREFILE | kubectl replace -f - >&2
		cluster.local in-addr.arpa ip6.arpa {
		    errors
		    health {
		        lameduck 5s
		    }
		    ready
		    kubernetes cluster.local in-addr.arpa ip6.arpa {
		        pods insecure
		    }
		    prometheus :9153
		    loadbalance
		}
	COREFILE
	kubectl -n kube-system rollout restart deploy/coredns >&2
}

install_cilium() {
	local per_packet=false
	[ "$KIND_CILIUM" = socket ] || per_packet=true
	bring helm
	# Without kube-proxy, Cilium cannot reach the API server through its Service.
	"$(tool helm)" install cilium cilium --repo https://helm.cilium.io --namespace kube-system --wait --timeout 10m \
		--set "kubeProxyReplacement=true,k8sServiceHost=$KIND_NAME-control-plane,k8sServicePort=6443" \
		--set "ipam.mode=kubernetes,operator.replicas=1,socketLB.hostNamespaceOnly=$per_packet" >&2
}

# check_version fails if a cluster that was kept has another Kubernetes version.
check_version() {
	local version
	version=$(docker exec "$KIND_NAME-control-plane" cat /kind/version)
	[[ $version == "v$KIND_KUBERNETES".* ]] ||
		die "cluster $KIND_NAME runs Kubernetes $version, not $KIND_KUBERNETES: delete it with cluster.sh down, or set KIND_NAME"
}

up() {
	prepare
	if grep -qx "$KIND_NAME" <<<"$(kind get clusters 2>/dev/null)"; then
		say "cluster $KIND_NAME already exists"
		[ -n "${KIND_NODE_IMAGE:-}" ] || check_version
		return
	fi
	[ -n "${KIND_NODE_IMAGE:-}" ] || shut
	local wait=180s network=(ds/kindnet ds/kube-proxy)
	if [ -n "${KIND_CILIUM:-}" ]; then
		wait=0s # no node is ready before Cilium is
		network=(ds/cilium)
	fi
	config | kind create cluster --name "$KIND_NAME" --config - --image "${KIND_NODE_IMAGE:-$(image)}" --retain --wait $wait >&2
	[ -z "${KIND_CILIUM:-}" ] || install_cilium
	[ -n "${KIND_EXTERNAL_DNS:-}" ] || names
	kubectl -n kube-system rollout status "${network[@]}" deploy/coredns --timeout 300s >&2
}

print_env() {
	# The file of an older kubectl has the version in its name.
	local bin=$KIND_DIR/bin-$KIND_KUBERNETES
	mkdir -p "$bin"
	ln -sf "$(tool kubectl)" "$bin/kubectl"
	echo "export KUBECONFIG='$KUBECONFIG' KIND_NAME='$KIND_NAME' KIND_DIR='$KIND_DIR' PATH='$bin:$(dirname "$(tool kind)")':\$PATH"
	[ -n "${KIND_NODE_IMAGE:-}" ] && echo "export KIND_NODE_IMAGE='$KIND_NODE_IMAGE'" || echo "export DOCKER_HOST='$DOCKER_HOST'"
}

load() {
	local archive
	for archive; do kind load image-archive "$archive" --name "$KIND_NAME" >&2; done
}

down() {
	local pid
	if [ -n "${KIND_NODE_IMAGE:-}" ] || running; then
		kind delete cluster --name "$KIND_NAME" >&2
	fi
	[ -z "${KIND_NODE_IMAGE:-}" ] || return 0
	if running; then
		docker network rm "$KIND_EXPERIMENTAL_DOCKER_NETWORK" >/dev/null 2>&1 || true
		iptables -D DOCKER-USER -i "$bridge" ! -o "$bridge" -j REJECT 2>/dev/null || true
	fi
	ip route del blackhole "$pods" 2>/dev/null || true
	ip route del blackhole "$services" 2>/dev/null || true
	# Another cluster of this directory may still need the dockerd.
	if running && [ -z "$(docker ps -aq)" ]; then
		pid=$(cat "$dockerd/pid")
		kill "$pid"
		while kill -0 "$pid" 2>/dev/null; do sleep 0.2; done
	fi
}

case ${1:-} in
prepare | up | down) "$1" ;;
env) print_env ;;
load) shift; load "$@" ;;
*) die "usage: cluster.sh prepare|up|env|load|down" ;;
esac
