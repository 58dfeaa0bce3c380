#!/bin/bash
# Builds the image java-client:kind from Client.java, the pinned grpc-java, and the host's JDK and C library. It needs
# bin/image, which make image builds.
#
#   image.sh FILE
set -euo pipefail
[ $# = 1 ] || { sed -n 's/^#   /usage: /p' "$0" >&2; exit 2; }
out=$(realpath -m "$1")
cd "$(dirname "$0")/../../.."
. daemonset/e2e/goenv.sh
go run ./tools/bring grpc-java
jars=$(go run ./tools/bring -path grpc-java)
root=$(realpath "$(mktemp -d)")
trap 'rm -rf "$root"' EXIT

jlink --add-modules java.logging,java.naming,jdk.unsupported --strip-java-debug-attributes --generate-cds-archive \
	--output "$root/java"
javac -cp "$jars/*" -d "$root/app" daemonset/e2e/java-client/Client.java
cp "$jars"/*.jar "$root/app"

mapfile -t files < <(find "$root" -type f -printf '%p=/%P\n')
# The option -libs of bin/image would not find the libraries that the JDK brings itself.
for library in $(ldd "$root/java/bin/java" "$root/java/lib/server/libjvm.so" "$root"/java/lib/*.so | grep -oP '/\S+(?= \(0x)' | sort -u); do
	[[ $library == "$root"/* ]] || files+=("$library=$library")
done
bin/image -o "$out" -name java-client:kind -arch "$(go env GOARCH)" -dir /tmp \
	-entrypoint /java/bin/java -entrypoint -cp -entrypoint '/app:/app/*' -entrypoint Client "${files[@]}"
