package envoy

import (
	_ "embed"
	"fmt"
	"strconv"
	"strings"
)

// The Lua code of the route tables. Each file says which variables and other files must precede it.
var (
	//go:embed routes.lua
	routesCode string
	//go:embed cache.lua
	cacheCode string
	//go:embed redirect.lua
	redirectCode string
	//go:embed redirect-fallback.lua
	fallbackCode string
	//go:embed headless.lua
	headlessCode string
	//go:embed closing.lua
	closingCode string
	//go:embed cluster.lua
	clusterCode string
)

// luaVariable is a parameter of Lua code. Its value is nil, a bool, an int, a string or a [luaSet].
type luaVariable struct {
	name  string
	value any
}

// luaSet becomes a table in which each string has the value true.
type luaSet []string

// luaCode returns the concatenated chunks, after a declaration of their variables.
func luaCode(variables []luaVariable, chunks ...string) string {
	var names, values []string
	for _, v := range variables {
		names = append(names, v.name)
		values = append(values, luaLiteral(v.value))
	}
	return fmt.Sprintf("local %s = %s\n%s", strings.Join(names, ", "), strings.Join(values, ", "), strings.Join(chunks, ""))
}

// luaLiteral returns the source text of a value. Strings must be printable ASCII, which Lua and Go quote in the same way.
func luaLiteral(value any) string {
	switch value := value.(type) {
	case nil:
		return "nil"
	case string:
		return strconv.Quote(value)
	case luaSet:
		var entries []string
		for _, key := range value {
			entries = append(entries, fmt.Sprintf("[%q] = true", key))
		}
		return "{" + strings.Join(entries, ", ") + "}"
	}
	return fmt.Sprint(value)
}
