package table_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// These tests store values in a table. Package internal/codec has the tests of the codecs themselves.

type (
	member struct {
		Admin bool `json:",omitempty"`
		Keys  []string
	}
	team struct {
		Name     string
		Members  map[string]member
		Subteams []team `json:",omitempty"`
	}
)

func TestEachWriteRefusesLossyValues(t *testing.T) {
	type Job struct {
		Name      string
		LastError error
	}

	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		jobs, failed := table.New[int, Job](db, "job/"), Job{"backup", errors.New("timeout")}
		require.NoError(t, jobs.Put(ctx, 1, Job{Name: "backup"}))

		for name, err := range map[string]error{
			"Put":         jobs.Put(ctx, 1, failed),
			"Insert":      jobs.Insert(ctx, 2, failed),
			"Update":      errorOf(jobs.Update(ctx, 1, func(Job, bool) (Job, error) { return failed, nil })),
			"PutAll":      errorOf(jobs.PutAll(ctx, func(yield func(int, Job) bool) { yield(1, failed) })),
			"transaction": db.Update(ctx, func(tx *skiff.Tx) error { return jobs.WithTx(tx).Put(1, failed) }),
		} {
			wantError(t, err, skiff.ErrRejected)
			if err == nil || !strings.Contains(err.Error(), "LastError: ") {
				t.Errorf("%s: got %v, want a refusal of LastError", name, err)
			}
		}

		wantValue(t, jobs, 1, Job{Name: "backup"})
	})
}

func TestTableWithFormerNames(t *testing.T) {
	type reading struct {
		Temp int `json:"temp_°C,omitempty"` // Go 1.26 ignored this tag, so older rows have the name Temp
		N    int `json:",omitempty"`
	}

	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := t.Context()
		raw := table.New[int, json.RawMessage](db, "reading/")
		readings := table.New[int, reading](db, "reading/")
		require.NoError(t, raw.Put(ctx, 1, []byte(`{"Temp":21,"x":1}`)))

		byTemp, err := table.OpenUnique(ctx, readings, "temp", func(_ int, r reading) []int { return []int{r.Temp} })
		require.NoError(t, err)
		require.NoError(t, errorOf(byTemp.Get(ctx, 21)))

		require.NoError(t, errorOf(readings.Update(ctx, 1, func(r reading, _ bool) (reading, error) {
			r.N++
			return r, nil
		})))
		wantValue(t, raw, 1, []byte(`{"temp_°C":21,"N":1,"x":1}`))
	})
}

func TestUpdateKeepsMapEntriesApart(t *testing.T) {
	// go-msgpack alone would let these share Keys.
	twoMembers := map[string]member{"alice": {Admin: true, Keys: []string{"a"}}, "bob": {Keys: []string{"b"}}}

	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		teams := table.New[string, team](db, "team/").WithValues(table.Msgpack[team]{})
		require.NoError(t, teams.Put(t.Context(), "ops", team{Members: twoMembers}))

		_, err := teams.Update(t.Context(), "ops", func(v team, _ bool) (team, error) {
			v.Name = "Operations"
			return v, nil
		})
		require.NoError(t, err)
		wantValue(t, teams, "ops", team{Name: "Operations", Members: twoMembers})
	})
}
