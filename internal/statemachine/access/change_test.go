package access

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// applyAsReleased is Apply of the versions up to 0.14.0, which take one prefix at a time. It omits
// the limits of names and sizes.
func applyAsReleased(t *Table, changes []Change) (next *Table, ok bool) {
	next = &Table{Roles: slices.Clone(t.Roles)}
	for _, c := range changes {
		i, found := next.find(c.Role)
		if c.Op == Grant && !found {
			next.Roles = slices.Insert(next.Roles, i, Role{Name: c.Role})
			found = true
		}
		switch {
		case !found && c.Op == AddToken:
			return nil, false
		case !found:
		case c.Op == Remove:
			next.Roles = slices.Delete(next.Roles, i, i+1)
		default:
			changeAsReleased(&next.Roles[i], c)
		}
	}
	return next, next.On() || !t.On()
}

func changeAsReleased(r *Role, c Change) {
	switch {
	case c.Op == RemoveTokens:
		r.Tokens = nil
	case c.Op == AddToken:
		if !slices.Contains(r.Tokens, c.Token) {
			r.Tokens = append(slices.Clip(r.Tokens), c.Token)
		}
	case c.Right == Administer:
		r.Administer = c.Op == Grant
	default:
		prefixes := map[Right]*[][]byte{Read: &r.Read, Write: &r.Write, Create: &r.Create}[c.Right]
		i, found := slices.BinarySearchFunc(*prefixes, c.Prefix, bytes.Compare)
		if c.Op == Grant && !found {
			*prefixes = slices.Insert(slices.Clone(*prefixes), i, bytes.Clone(c.Prefix))
		}
		if c.Op == Revoke && found {
			*prefixes = slices.Delete(slices.Clone(*prefixes), i, i+1)
		}
	}
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// randomRuns returns runs of changes that differ only in their prefixes.
func randomRuns(r *rand.Rand) (changes []Change) {
	for range r.IntN(4) {
		c := Change{
			Op:    oneOf(r, Grant, Grant, Grant, Revoke, Revoke, Remove, AddToken, RemoveTokens),
			Role:  oneOf(r, "a", "b"),
			Right: oneOf(r, Read, Write, Create, Administer),
			Token: oneOf(r, Token{}, Token{1}),
		}
		for range oneOf(r, 1, 3, 40) {
			c.Prefix = oneOf(r, nil, []byte{}, []byte("1"), fmt.Append(nil, r.IntN(30)))
			changes = append(changes, c)
		}
	}
	return changes
}

// Replicas of all versions must store the same bytes, in which a nil prefix differs from an empty one.
func TestApplyStoresWhatReleasedVersionsStore(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		table := &Table{}
		for range 20 {
			changes := randomRuns(r)
			before := table.Encode()
			want, ok := applyAsReleased(table, changes)
			got, err := table.Apply(changes)
			switch {
			case !bytes.Equal(table.Encode(), before):
				t.Fatalf("seed %d: Apply has modified its receiver", seed)
			case ok != (err == nil):
				t.Fatalf("seed %d: got %v, want success: %t", seed, err, ok)
			case ok && !bytes.Equal(got.Encode(), want.Encode()):
				t.Fatalf("seed %d: got %#v, want %#v", seed, got.Roles, want.Roles)
			case ok:
				table = got
			}
		}
	}
}

func BenchmarkGrantOfManyPrefixes(b *testing.B) {
	for _, n := range []int{2_000, 20_000} {
		var changes []Change
		for i := range n {
			changes = append(changes, grant("app", Read, fmt.Sprint(i)))
		}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				if _, err := new(Table).Apply(changes); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
