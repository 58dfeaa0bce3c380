// Package module has the sidecar module: a shared object for Envoy that makes calls and tunnels end as they do on a
// direct connection. It does only what Envoy's configuration cannot. Each file in src describes its part:
//
//	application ─▶ detect.c ─┬▶ caller.c ─▶ call.c ─▶ router ─▶ server.c ─▶ server
//	                         └▶ tcp.c ─▶ TCP proxy ─▶ tcp.c ─▶ server
//	application ─▶ tcp.c ─▶ tunnel.c ══ mTLS ══▶ tunnel.c ─▶ identity.c ─▶ tcp.c ─▶ server
//
// fallback.c also sends calls to the ClusterIP while the agent is down.
//
// The agent delivers the module inside a Lua script, which Envoy runs when it receives it. A sidecar therefore needs no
// file, no writable directory and no second image.
package module

import (
	"embed"
	"fmt"
	"strings"
)

//go:generate ./build.sh

// Name is the name by which Envoy finds the loaded module. A sidecar keeps the module that it started with, so the name
// must change if the configuration needs something that earlier modules lack.
const Name = "fingerpost1"

var (
	//go:embed module_amd64.so module_arm64.so
	objects embed.FS
	//go:embed loader.lua
	loader string
)

// Loader returns the Lua script that loads the module for a GOARCH. It fails if there is no such module.
func Loader(arch string) (string, error) {
	object, err := objects.ReadFile("module_" + arch + ".so")
	if err != nil {
		return "", fmt.Errorf("the module is not built for %s", arch)
	}
	return fmt.Sprintf("local LIBRARY, OBJECT = %q, %s\n%s", "lib"+Name+".so", luaString(object), loader), nil
}

// luaString returns an ASCII literal for any bytes.
func luaString(data []byte) string {
	var literal strings.Builder
	literal.WriteByte('"')
	for _, b := range data {
		isDigit := b >= '0' && b <= '9' // it would continue an escape
		if b < ' ' || b > '~' || b == '"' || b == '\\' || isDigit {
			fmt.Fprintf(&literal, `\%d`, b)
		} else {
			literal.WriteByte(b)
		}
	}
	literal.WriteByte('"')
	return literal.String()
}
