#!/bin/bash
# Compiles the module for each architecture. go generate runs this script.
#
# The result depends only on the sources, clang 22 and the headers of Debian's cross packages. It is not linked against
# libc, whose functions Envoy's process already has.
set -euo pipefail
cd "$(dirname "$0")"
export LC_ALL=C # the order of the sources

name=$(sed -n 's/^const Name = "\(.*\)"$/\1/p' module.go)
mapfile -t flags <compile_flags.txt

build() {
	local arch=$1 target=$2
	clang-22 --target="$target" "${flags[@]}" "${@:3}" -nostdlibinc -isystem "/usr/$target/include" \
		-O2 -flto -fPIC -fvisibility=hidden -fstack-protector-strong -fstack-clash-protection -fno-ident \
		-shared -nostdlib -fuse-ld=lld-22 -s -Wl,-z,now,-z,relro,--build-id=none,-soname,"lib$name.so" \
		-o "module_$arch.so" src/*.c
	chmod a-x "module_$arch.so"
}

build amd64 x86_64-linux-gnu
build arm64 aarch64-linux-gnu -mno-outline-atomics
