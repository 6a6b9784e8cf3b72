package table_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/skiffdb/skiff/table"
)

// TestRoundTripsOfGeneratedTypes checks that each value decodes to itself. A seed determines the
// type and its values.
func TestRoundTripsOfGeneratedTypes(t *testing.T) {
	const seeds, valuesPerType, depth = 500, 4, 4

	for _, c := range []struct {
		name      string
		roundTrip func(reflect.Value) (reflect.Value, error)
		anyKeys   bool
	}{
		{name: "JSON", roundTrip: table.RoundTripJSON},
		{name: "Msgpack", roundTrip: table.RoundTripMsgpack, anyKeys: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range uint64(seeds) {
				g := generator{Rand: rand.New(rand.NewPCG(seed, 0)), anyKeys: c.anyKeys}
				typ := g.newType(depth)

				for range valuesPerType {
					want := g.newValue(typ)
					got, err := c.roundTrip(want)
					if err != nil || !reflect.DeepEqual(got.Interface(), want.Interface()) {
						t.Fatalf("seed %d, %v:\ngot  %+v and %v\nwant %+v", seed, typ, got, err, want)
					}
				}
			}
		})
	}
}

// generator makes random types and values. It avoids the values that the codecs are documented to
// change, such as a pointer to nil, or an empty slice with omitempty.
type generator struct {
	*rand.Rand
	anyKeys bool // whether the keys of a map may be structs and arrays, which JSON refuses
	fields  int  // the number of fields so far, which keeps their names unique
}

var (
	keyTypes = []reflect.Type{
		reflect.TypeFor[string](), reflect.TypeFor[int](), reflect.TypeFor[uint16](), reflect.TypeFor[netip.Addr](),
	}
	compositeKeyTypes = []reflect.Type{
		reflect.TypeFor[cell](), reflect.TypeFor[[2]cell](), reflect.TypeFor[bitSet](),
	}
	leafTypes = append([]reflect.Type{
		reflect.TypeFor[bool](), reflect.TypeFor[float64](), reflect.TypeFor[[]byte](), reflect.TypeFor[any](),
		reflect.TypeFor[time.Time](), reflect.TypeFor[bitSet](),
	}, keyTypes...)
)

func (g *generator) oneOf(types []reflect.Type) reflect.Type { return types[g.IntN(len(types))] }

func (g *generator) newType(depth int) reflect.Type {
	if depth == 0 {
		return g.oneOf(leafTypes)
	}

	switch g.IntN(9) {
	case 0:
		return g.oneOf(leafTypes)
	case 1:
		return reflect.PointerTo(g.newType(depth - 1))
	case 2:
		return reflect.SliceOf(g.newType(depth - 1))
	case 3:
		return reflect.ArrayOf(2, g.newType(depth-1))
	case 4, 5:
		return reflect.MapOf(g.newKeyType(), g.newType(depth-1))
	default:
		return g.newStructType(depth)
	}
}

func (g *generator) newKeyType() reflect.Type {
	if g.anyKeys && g.IntN(3) == 0 {
		return g.oneOf(compositeKeyTypes)
	}
	return g.oneOf(keyTypes)
}

func (g *generator) newStructType(depth int) reflect.Type {
	fields := make([]reflect.StructField, 1+g.IntN(3))
	for i := range fields {
		fields[i] = g.newField(depth - 1)
	}
	return reflect.StructOf(fields)
}

func (g *generator) newField(depth int) reflect.StructField {
	g.fields++
	f := reflect.StructField{Name: fmt.Sprint("F", g.fields)}

	if depth > 0 && g.IntN(4) == 0 {
		f.Anonymous = true
		f.Type = g.newStructType(depth)
		if g.IntN(2) == 0 {
			f.Type = reflect.PointerTo(f.Type)
		}
		return f
	}

	tags := []string{"", `json:",omitempty"`, fmt.Sprintf(`json:"f%d,omitempty"`, g.fields)}
	f.Tag = reflect.StructTag(tags[g.IntN(len(tags))])
	f.Type = g.newType(depth)
	return f
}

// newValue returns an addressable value. A quarter of its parts are zero.
func (g *generator) newValue(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	if g.IntN(4) == 0 {
		return v
	}

	switch t {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(g.Int64N(1<<33), g.Int64N(1e9)).UTC()))
	case reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{127, 0, 0, byte(g.Uint32())})))
	default:
		g.fill(v)
	}
	return v
}

func (g *generator) fill(v reflect.Value) {
	t := v.Type()
	switch t.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int:
		v.SetInt(int64(g.Int32()) - 1<<30)
	case reflect.Uint8, reflect.Uint16:
		v.SetUint(g.Uint64N(1 << t.Bits()))
	case reflect.Float64:
		v.SetFloat(g.NormFloat64())
	case reflect.String:
		v.SetString(fmt.Sprint("s", g.IntN(1000)))
	case reflect.Interface:
		v.Set(reflect.ValueOf([]any{"text", true, 0.5, []any{"element"}}[g.IntN(4)]))
	case reflect.Pointer:
		if elem := g.newValue(t.Elem()); !elem.IsZero() {
			v.Set(elem.Addr())
		}
	case reflect.Slice:
		for range 1 + g.IntN(3) {
			v.Set(reflect.Append(v, g.newValue(t.Elem())))
		}
	case reflect.Array:
		for i := range v.Len() {
			v.Index(i).Set(g.newValue(t.Elem()))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		for range 1 + g.IntN(4) {
			v.SetMapIndex(g.newValue(t.Key()), g.newValue(t.Elem()))
		}
	default:
		for _, part := range v.Fields() {
			part.Set(g.newValue(part.Type()))
		}
	}
}
