// Package lockorder compares the locks of a Go module with its docs. Each lock must be in a table
// of the docs and have a comment right above it. A lock may be taken while another one is held only
// in an order that the docs have. No log line may be written while a lock is held, since the writer
// waits for the reader of the log.
//
// A static analysis of all code but tests finds which locks are held at each call, on every path of
// a function, and which locks a call may take, also through interfaces and function values
// (go/callgraph/vta). Its limits:
//
//   - A lock is a field or variable of type sync.Mutex or sync.RWMutex. Two values of one type count
//     as the same lock, and reading as writing.
//   - A new goroutine holds no lock.
//   - A function that is passed to a library counts as called before the library returns, unless the
//     library function is in callsLater.
package lockorder

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

// Order is the documented lock order.
type Order struct {
	// Locks are the locks with a row in a table, as Type.field.
	Locks map[string]bool
	// Pairs maps each lock to the locks that may be taken while it is held.
	Pairs map[string]map[string]bool
}

var (
	row   = regexp.MustCompile("(?m)^\\| *(`[^|]*`)[^|]*\\|")
	named = regexp.MustCompile("`([A-Za-z]\\w*\\.\\w+)`")
)

// ParseOrder parses lock chains (one per line, separated by arrows) and the first column of tables.
func ParseOrder(doc string) Order {
	o := Order{Locks: map[string]bool{}, Pairs: map[string]map[string]bool{}}
	for line := range strings.Lines(doc) {
		line = strings.TrimPrefix(line, "- ")
		if !strings.HasPrefix(line, "`") || !strings.Contains(line, "→") {
			continue
		}
		chain := named.FindAllStringSubmatch(line, -1)
		for i := range chain {
			for _, later := range chain[i+1:] {
				held, taken := chain[i][1], later[1]
				if o.Pairs[held] == nil {
					o.Pairs[held] = map[string]bool{}
				}
				o.Pairs[held][taken] = true
			}
		}
	}
	for _, m := range row.FindAllStringSubmatch(doc, -1) {
		for _, lock := range named.FindAllStringSubmatch(m[1], -1) {
			o.Locks[lock[1]] = true
		}
	}
	return o
}

// Check analyzes the packages that match the patterns in the module at dir, and returns one line per violation, sorted.
// Packages under a directory named test or e2e are skipped.
func Check(dir string, order Order, patterns ...string) ([]string, error) {
	pkgs, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.LoadSyntax | packages.NeedModule}, patterns...)
	if err != nil {
		return nil, err
	}
	pkgs = slices.DeleteFunc(pkgs, func(p *packages.Package) bool {
		return strings.Contains(p.PkgPath, "/test/") || strings.Contains(p.PkgPath, "/e2e/") ||
			p.Name == "rig" || p.Name == "bubble" || p.Name == "fakecluster"
	})
	for _, p := range pkgs {
		for _, e := range p.Errors {
			return nil, fmt.Errorf("%s: %w", p.PkgPath, e)
		}
	}
	if len(pkgs) == 0 {
		return nil, fmt.Errorf("no packages in %s", dir)
	}
	c := &checker{root: dir, order: order, fset: pkgs[0].Fset, found: map[string]bool{}, names: map[types.Object]string{}}
	for _, p := range pkgs {
		c.checkDeclarations(p)
	}
	for lock := range order.Locks {
		if !c.found[lock] {
			c.report("%s is documented but does not exist", lock)
		}
	}
	c.checkOrder(pkgs)
	slices.Sort(c.differences)
	return slices.Compact(c.differences), nil
}

type checker struct {
	root  string
	order Order
	fset  *token.FileSet
	found map[string]bool
	names map[types.Object]string // of the fields and variables that are locks

	differences []string
}

func (c *checker) report(format string, args ...any) {
	c.differences = append(c.differences, fmt.Sprintf(format, args...))
}

// isLock reports whether a type is a mutex or a pointer to one.
func isLock(t types.Type) bool {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		t = p.Elem()
	}
	n, ok := types.Unalias(t).(*types.Named)
	if !ok || n.Obj().Pkg() == nil || n.Obj().Pkg().Path() != "sync" {
		return false
	}
	return n.Obj().Name() == "Mutex" || n.Obj().Name() == "RWMutex"
}

// checkDeclarations finds the locks of a package, and reports those without a comment or a row
// in the docs.
func (c *checker) checkDeclarations(p *packages.Package) {
	check := func(name string, obj types.Object, doc *ast.CommentGroup) {
		at := c.position(obj.Pos())
		c.names[obj] = name
		if doc == nil || c.fset.Position(doc.End()).Line != c.fset.Position(obj.Pos()).Line-1 {
			c.report("%s: %s has no doc comment", at, name)
		}
		if !c.order.Locks[name] {
			c.report("%s: %s is not documented", at, name)
		}
		if c.found[name] {
			c.report("%s: %s names more than one lock", at, name)
		}
		c.found[name] = true
	}
	lock := func(id *ast.Ident) types.Object {
		if obj := p.TypesInfo.Defs[id]; obj != nil && isLock(obj.Type()) {
			return obj
		}
		return nil
	}
	for _, f := range p.Syntax {
		var owner string // the type or variable that is declared
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.TypeSpec:
				owner = n.Name.Name
			case *ast.GenDecl:
				for _, s := range n.Specs {
					v, ok := s.(*ast.ValueSpec)
					if !ok {
						continue
					}
					doc := v.Doc
					if doc == nil && len(n.Specs) == 1 {
						doc = n.Doc
					}
					for _, id := range v.Names {
						owner = id.Name
						if obj := lock(id); obj != nil {
							check(p.Name+"."+id.Name, obj, doc)
						}
					}
				}
			case *ast.StructType:
				for _, field := range n.Fields.List {
					ids := field.Names
					if len(ids) == 0 { // embedded
						if sel, ok := field.Type.(*ast.SelectorExpr); ok {
							ids = []*ast.Ident{sel.Sel}
						}
					}
					for _, id := range ids {
						obj := lock(id)
						if obj == nil && len(field.Names) == 0 {
							obj = embeddedLock(p, n, id.Name)
						}
						if obj != nil {
							check(owner+"."+id.Name, obj, field.Doc)
						}
					}
				}
			}
			return true
		})
	}
}

// embeddedLock returns the field of a struct that embeds a lock of that name.
func embeddedLock(p *packages.Package, n *ast.StructType, name string) types.Object {
	st, ok := p.TypesInfo.TypeOf(n).(*types.Struct)
	if !ok {
		return nil
	}
	for f := range st.Fields() {
		if f.Embedded() && f.Name() == name && isLock(f.Type()) {
			return f
		}
	}
	return nil
}

// position returns path:line, with the path from the root.
func (c *checker) position(pos token.Pos) string {
	p := c.fset.Position(pos)
	root, err := filepath.Abs(c.root)
	if err == nil {
		if rel, err := filepath.Rel(root, p.Filename); err == nil {
			p.Filename = rel
		}
	}
	return fmt.Sprintf("%s:%d", p.Filename, p.Line)
}

// set is a set of locks by name.
type set map[string]bool

func (s set) add(o set) (grew bool) {
	for l := range o {
		grew = grew || !s[l]
		s[l] = true
	}
	return grew
}
