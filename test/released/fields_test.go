package released

import (
	"cmp"
	"go/ast"
	"go/types"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"

	"github.com/skiffdb/skiff/internal/testing/golden"
)

// JSON and msgpack encode the names of struct fields, so renaming a field changes a message, a
// stored record or the output of a command. This test finds each struct that reaches an encoder or
// decoder, and fails if one of the fields in testdata/fields.txt has disappeared.
//
// The name of the Go type is not encoded. If you rename a type, rename it in that file too.
func TestEncodedFields(t *testing.T) {
	const mode = packages.NeedName | packages.NeedTypes | packages.NeedTypesInfo |
		packages.NeedImports | packages.NeedDeps | packages.NeedSyntax
	all, err := packages.Load(&packages.Config{Mode: mode, Dir: "../.."}, module+"/...")
	if err != nil || packages.PrintErrors(all) > 0 {
		t.Fatal("cannot load the module: ", err)
	}
	all = slices.DeleteFunc(all, func(p *packages.Package) bool {
		return strings.Contains(p.PkgPath, "/internal/testing/") || strings.Contains(p.PkgPath, "/examples/")
	})
	f := fieldFinder{wrappers: map[types.Object]bool{}, visited: map[types.Type]bool{}, fields: map[string]bool{}}
	for known := -1; known < len(f.wrappers); { // wrappers can call other wrappers
		known = len(f.wrappers)
		for _, p := range all {
			f.scan(p)
		}
	}
	golden.Released(t, "testdata/fields.txt", slices.Sorted(maps.Keys(f.fields)))
}

// fieldFinder collects the fields of encoded structs.
type fieldFinder struct {
	wrappers map[types.Object]bool // functions that pass an any to a codec, and encoded type parameters
	visited  map[types.Type]bool
	fields   map[string]bool // as "package.Type.Field"
}

func (f *fieldFinder) scan(p *packages.Package) {
	for _, file := range p.Syntax {
		for _, decl := range file.Decls {
			ast.Inspect(decl, func(n ast.Node) bool {
				for _, t := range f.encodedBy(p.TypesInfo, n) {
					if param, ok := element(t).(*types.TypeParam); ok {
						f.wrappers[param.Obj()] = true
					} else if fn, ok := decl.(*ast.FuncDecl); ok && isAny(t) {
						f.wrappers[p.TypesInfo.Defs[fn.Name]] = true
					}
					f.visit(t, p.PkgPath+".struct")
				}
				return true
			})
		}
	}
}

// encodedBy returns the types that a node passes to a codec, or declares with a codec's tags.
func (f *fieldFinder) encodedBy(info *types.Info, n ast.Node) (encoded []types.Type) {
	switch n := n.(type) {
	case *ast.TypeSpec:
		if s, ok := n.Type.(*ast.StructType); ok && slices.ContainsFunc(s.Fields.List, func(f *ast.Field) bool { return f.Tag != nil }) {
			return []types.Type{info.TypeOf(n.Name)}
		}
	case *ast.Ident:
		if fn, ok := info.Uses[n].(*types.Func); ok {
			for i := range info.Instances[n].TypeArgs.Len() {
				if f.wrappers[fn.Signature().TypeParams().At(i).Obj()] {
					encoded = append(encoded, info.Instances[n].TypeArgs.At(i))
				}
			}
		}
	case *ast.CallExpr:
		callee := typeutil.Callee(info, n)
		if !f.isCodec(callee) {
			return nil
		}
		params := callee.(*types.Func).Signature().Params()
		for i, arg := range n.Args {
			if isAny(params.At(min(i, params.Len()-1)).Type()) {
				encoded = append(encoded, info.TypeOf(arg))
			}
		}
	}
	return encoded
}

// isCodec reports whether o is a function of JSON or msgpack, a wrapper of one, or an interface
// method of this module, which may be a wrapper.
func (f *fieldFinder) isCodec(o types.Object) bool {
	fn, ok := o.(*types.Func)
	if !ok || fn.Pkg() == nil {
		return false
	}
	path, receiver := fn.Pkg().Path(), fn.Signature().Recv()
	return path == "encoding/json" || strings.Contains(path, "/msgpack/") || f.wrappers[fn.Origin()] ||
		strings.HasPrefix(path, module) && receiver != nil && types.IsInterface(receiver.Type())
}

// element returns t without pointers, slices and maps.
func element(t types.Type) types.Type {
	if container, ok := types.Unalias(t).(interface{ Elem() types.Type }); ok {
		return element(container.Elem())
	}
	return types.Unalias(t)
}

func isAny(t types.Type) bool {
	i, ok := element(t).(*types.Interface)
	return ok && i.Empty()
}

// visit adds the fields of t and of all types in it. name is the name for an anonymous struct.
func (f *fieldFinder) visit(t types.Type, name string) {
	if f.visited[t] {
		return
	}
	f.visited[t] = true
	switch t := element(t).(type) {
	case *types.Named:
		if p := t.Obj().Pkg(); p != nil && strings.HasPrefix(p.Path(), module) {
			f.visit(t.Underlying(), p.Path()+"."+t.Obj().Name())
		}
	case *types.Struct:
		for i := range t.NumFields() {
			field, tag := t.Field(i), reflect.StructTag(t.Tag(i))
			tagged, _, _ := strings.Cut(cmp.Or(tag.Get("msgpack"), tag.Get("json")), ",")
			if tagged == "-" || !field.Exported() && !field.Embedded() {
				continue
			}
			path := name + "." + cmp.Or(tagged, field.Name())
			if !field.Embedded() || tagged != "" { // the fields of an embedded struct are inlined
				f.fields[strings.TrimPrefix(path, "github.com/skiffdb/")] = true
			}
			f.visit(field.Type(), path)
		}
	}
}
