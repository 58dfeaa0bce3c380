//go:build integration

package compat_test

import (
	"cmp"
	"fmt"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// apiListing describes the importable packages of a module, with one line per fact that a client can depend on.
// Types are spelled by their definitions, so that a line does not depend on the alias that the source uses.
type apiListing struct {
	lines []string
	// definitions maps the name of each exported alias to the name of the type that it denotes.
	definitions map[string]string
	listed      map[*types.TypeName]bool
}

// movingConstants are meant to change with a release, so their values are not listed.
var movingConstants = []string{
	"daemonset/injection.DefaultImage", "tools.LatestRelease", "xds/resources.LatestBootstrapVersion",
}

// loadPackages returns the packages that match the patterns in dir.
func loadPackages(t *testing.T, dir string, mode packages.LoadMode, patterns ...string) []*packages.Package {
	if testing.Short() {
		t.Skip("-short: skipping a test that compiles the module")
	}
	loaded, err := packages.Load(&packages.Config{Context: t.Context(), Dir: dir, Mode: mode | packages.NeedName}, patterns...)
	must(t, err)
	return loaded
}

func listAPI(t *testing.T, dir string) *apiListing {
	var public []string
	for _, p := range loadPackages(t, dir, packages.NeedFiles, "./...") {
		if p.Name != "main" && len(p.GoFiles) > 0 && !isInternal(p.PkgPath) {
			public = append(public, p.PkgPath)
		}
	}
	var all []*types.Package
	for _, p := range loadPackages(t, dir, packages.NeedTypes, public...) {
		if len(p.Errors) > 0 {
			t.Fatalf("load %s: %v", p.PkgPath, p.Errors)
		}
		all = append(all, p.Types)
	}
	return newAPIListing(all...)
}

func newAPIListing(all ...*types.Package) *apiListing {
	l := &apiListing{definitions: map[string]string{}, listed: map[*types.TypeName]bool{}}
	for _, p := range all {
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				l.addObject(object)
			}
		}
	}
	return l
}

var qualifiedName = regexp.MustCompile(`[\w/]+\.\w+`)

// respell rewrites the lines of an earlier listing for the types that have since been renamed or moved behind an alias.
func (l *apiListing) respell(lines []string) (respelled []string) {
	moved := map[string]string{} // an internal type is identified by its public alias
	for _, line := range lines {
		if alias, definition, ok := strings.Cut(line, " type "); ok && isInternal(definition) {
			moved[definition] = l.definitions[alias]
		}
	}
	for _, line := range lines {
		kept := ""
		if name, _, _ := strings.Cut(line, " "); strings.HasPrefix(line, name+" type ") {
			kept = name // the declared name itself must remain
		}
		respelled = append(respelled, kept+qualifiedName.ReplaceAllStringFunc(line[len(kept):], func(name string) string {
			return cmp.Or(l.definitions[name], moved[name], name)
		}))
	}
	return respelled
}

func (l *apiListing) add(words ...string) { l.lines = append(l.lines, strings.Join(words, " ")) }

func (l *apiListing) addObject(object types.Object) {
	name, spelled := nameOf(object), l.spell(object.Type())
	switch object := object.(type) {
	case *types.Const:
		l.add(name, "const", spelled)
		if !slices.Contains(movingConstants, name) {
			l.add(name, "=", object.Val().ExactString())
		}
	case *types.Var:
		l.add(name, "var", spelled)
	case *types.Func:
		l.add(name, spelled)
	case *types.TypeName:
		l.add(name, "type", spelled)
		l.definitions[name] = spelled
		if named, ok := types.Unalias(object.Type()).(*types.Named); ok {
			l.addDefinition(named.Origin()) // an alias makes an internal type public
		}
	}
}

// addDefinition lists the members of a type of this module, once.
func (l *apiListing) addDefinition(named *types.Named) {
	object := named.Obj()
	if l.listed[object] || !isOwn(object) {
		return
	}
	l.listed[object] = true
	name := nameOf(object)
	if named.TypeParams().Len() > 0 {
		l.add(name, "generic", l.spellTypeParams(named.TypeParams()))
	}
	if _, ok := named.Underlying().(*types.Struct); ok {
		if types.Comparable(named) {
			l.add(name, "is comparable")
		}
		for _, field := range fieldNames(named, map[types.Type]bool{}) {
			if found, ok := types.LookupSelection(named, true, nil, field); ok && found.Kind() == types.FieldVal {
				l.add(name+"."+field, "field", l.spell(found.Obj().Type()))
			}
		}
	} else {
		// An interface is one line, because a new method breaks its implementations.
		l.add(name, "is", l.spell(named.Underlying()))
	}
	ofValue := types.NewMethodSet(named)
	for method := range types.NewMethodSet(types.NewPointer(named)).Methods() {
		if m := method.Obj(); m.Exported() && isOwn(m) {
			kind := "method"
			if ofValue.Lookup(nil, m.Name()) != nil {
				kind = "value method"
			}
			l.add(name+"."+m.Name(), kind, l.spell(m.Type()))
		}
	}
}

// fieldNames returns the exported fields of a struct, and of the structs of this module that it embeds.
func fieldNames(t types.Type, seen map[types.Type]bool) (names []string) {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok || seen[s] {
		return nil
	}
	seen[s] = true
	for field := range s.Fields() {
		if field.Exported() && isOwn(field) {
			names = append(names, field.Name())
		}
		if field.Embedded() {
			names = append(names, fieldNames(field.Type(), seen)...)
		}
	}
	return names
}

// spell formats a type without aliases and parameter names, and lists the public packages' types that it refers to.
func (l *apiListing) spell(t types.Type) string {
	var parts []string
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if isOwn(t.Obj()) && !isInternal(t.Obj().Pkg().Path()) {
			l.addDefinition(t.Origin())
		}
		for arg := range t.TypeArgs().Types() {
			parts = append(parts, l.spell(arg))
		}
		return nameOf(t.Obj()) + bracketed(parts)
	case *types.Pointer:
		return "*" + l.spell(t.Elem())
	case *types.Slice:
		return "[]" + l.spell(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), l.spell(t.Elem()))
	case *types.Map:
		return "map[" + l.spell(t.Key()) + "]" + l.spell(t.Elem())
	case *types.Chan:
		keywords := [...]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}
		return keywords[t.Dir()] + l.spell(t.Elem())
	case *types.Signature:
		return strings.TrimSuffix("func"+l.spellTypeParams(t.TypeParams())+l.spellTuple(t.Params(), t.Variadic())+
			" "+l.spellTuple(t.Results(), false), " ()")
	case *types.Struct:
		for field := range t.Fields() {
			parts = append(parts, field.Name()+" "+l.spell(field.Type()))
		}
		return "struct{" + strings.Join(parts, "; ") + "}"
	case *types.Interface:
		if !t.IsMethodSet() {
			return t.String()
		}
		for method := range t.Methods() {
			parts = append(parts, method.Name()+" "+l.spell(method.Type()))
		}
		return "interface{" + strings.Join(parts, "; ") + "}"
	default:
		return t.String()
	}
}

func (l *apiListing) spellTuple(tuple *types.Tuple, variadic bool) string {
	var parts []string
	for v := range tuple.Variables() {
		parts = append(parts, l.spell(v.Type()))
	}
	if last := len(parts) - 1; variadic {
		parts[last] = "..." + strings.TrimPrefix(parts[last], "[]")
	}
	return "(" + strings.Join(parts, ", ") + ")"
}

func (l *apiListing) spellTypeParams(params *types.TypeParamList) string {
	var parts []string
	for param := range params.TypeParams() {
		parts = append(parts, param.String()+" "+l.spell(param.Constraint()))
	}
	return bracketed(parts)
}

func bracketed(parts []string) string {
	if len(parts) == 0 {
		return ""
	}
	return "[" + strings.Join(parts, ", ") + "]"
}

func isInternal(path string) bool { return strings.Contains("/"+path+"/", "/internal/") }

// isOwn reports whether this module declares an object.
func isOwn(object types.Object) bool {
	return object.Pkg() != nil && strings.HasPrefix(object.Pkg().Path(), module+"/")
}

func nameOf(object types.Object) string {
	if object.Pkg() == nil {
		return object.Name()
	}
	return strings.TrimPrefix(object.Pkg().Path(), module+"/") + "." + object.Name()
}
