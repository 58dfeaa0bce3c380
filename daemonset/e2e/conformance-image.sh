#!/bin/bash
# Builds the image for the pods of the Gateway API mesh conformance tests, under the name that the suite's
# manifests use.
#
#   conformance-image.sh FILE
set -euo pipefail
[ $# = 1 ] || { sed -n 's/^#   /usage: /p' "$0" >&2; exit 2; }
out=$(realpath -m "$1")
cd "$(dirname "$0")/../.."
. daemonset/e2e/goenv.sh
go run ./tools/bring echo-server echo-client
server=$(go run ./tools/bring -path echo-server) client=$(go run ./tools/bring -path echo-client)
go mod download sigs.k8s.io/gateway-api/conformance # go list prints no directory otherwise
name=$(sed -n 's/^ *image: //p' "$(go list -m -f '{{.Dir}}' sigs.k8s.io/gateway-api/conformance)/mesh/manifests.yaml" | sort -u)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# No test checks the certificate, but the server requires one to start.
(cd "$work" && go run "$(go env GOROOT)/src/crypto/tls/generate_cert.go" --ecdsa-curve P256 --host echo 2>/dev/null)
# The suite runs "client" without a path; the PATH of such an image is /.
bin/image -o "$out" -name "$name" -arch "$(go env GOARCH)" -entrypoint /server \
	"$server=/server" "$client=/client" "$work/cert.pem=/cert.crt" "$work/key.pem=/cert.key"
