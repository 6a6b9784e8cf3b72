package codec_test

import (
	"encoding/json"
	"testing"

	"github.com/skiffdb/skiff/table"
)

type (
	// reading has a tag that Go 1.26 ignored, so older rows have the name Temp.
	reading struct {
		Temp int `json:"temp_°C,omitempty"`
		N    int `json:",omitempty"`
	}
	// aliasedReading leaves its names to encoding/json.
	aliasedReading reading
	// manualReading has the name Temp with any version of Go.
	manualReading reading

	openReadings = extensible[map[string]reading]

	Position struct {
		Lat int `json:"lat°"`
		Lon int
	}
	station struct {
		Position `json:"pos°"` // Go 1.26 inlined it
		List     []*reading
		Map      map[int][1]reading
		Next     *station `json:"next→"`
		Aliased  aliasedReading
		Manual   manualReading
		Open     openReadings
		Any      any
	}
)

func (a aliasedReading) MarshalJSON() ([]byte, error)  { return json.Marshal(reading(a)) }
func (a *aliasedReading) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, (*reading)(a)) }

func (m manualReading) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{"Temp": m.Temp})
}

func (m *manualReading) UnmarshalJSON(b []byte) error {
	var members map[string]int
	err := json.Unmarshal(b, &members)
	m.Temp = members["Temp"]
	return err
}

// wantDecoded checks what each JSON codec reads from a stored row.
func wantDecoded[T any](t *testing.T, stored string, want T) {
	t.Helper()
	for _, c := range []table.Codec[T]{table.JSON[T]{}, table.StrictJSON[T]{}, table.UncheckedJSON[T]{}} {
		input := []byte(stored)
		got, err := c.Decode(input)
		if err != nil {
			t.Errorf("%T, %s: got %v, want no error", c, stored, err)
		}

		equal(t, stored, got, want)
		equal(t, "the input", string(input), stored)
	}
}

func TestFormerNamesAreRead(t *testing.T) {
	for stored, want := range map[string]station{
		`{"Lat":1,"Lon":2}`:                   {Position: Position{Lat: 1, Lon: 2}},
		`{"pos°":{"lat°":3},"Lat":1,"Lon":2}`: {Position: Position{Lat: 3}},
		`{"List":[null,{"Temp":1}]}`:          {List: []*reading{nil, {Temp: 1}}},
		`{"list":[ { "T\u0065mp" : 1 } ]}`:    {List: []*reading{{Temp: 1}}},
		`{"List":[{"Temp":1,"temp_°C":0}]}`:   {List: []*reading{{}}},
		`{"List":[{"TEMP_°C":2,"Temp":1}]}`:   {List: []*reading{{Temp: 2}}},
		`{"Map":{"7":[{"Temp":1}]}}`:          {Map: map[int][1]reading{7: {{Temp: 1}}}},
		`{"Next":{"Next":{"Lat":1}}}`:         {Next: &station{Next: &station{Lat: 1}}},
		`{"Aliased":{"Temp":1}}`:              {Aliased: aliasedReading{Temp: 1}},
		`{"Manual":{"Temp":1}}`:               {Manual: manualReading{Temp: 1}},
		`{"Open":{"a":{"Temp":1}}}`:           {Open: openReadings{Extra: map[string]reading{"a": {Temp: 1}}}},
		`{"Any":{"Temp":"1"}}`:                {Any: map[string]any{"Temp": "1"}},
	} {
		wantDecoded(t, stored, want)
	}

	type embedded struct{ reading }
	type promoted struct{ aliasedReading }
	wantDecoded(t, `{"Temp":1}`, embedded{reading{Temp: 1}})
	wantDecoded(t, `{"Temp":1}`, &promoted{aliasedReading{Temp: 1}})
	wantInvalid(t, table.JSON[reading]{}, `{"Temp":1]`, `{"Temp":1,}`, `{"Temp":"a"}`)
}

func TestFormerNameOfAnotherFieldDoesNotCount(t *testing.T) {
	type taken struct {
		Temp  int `json:"temp_°C"`
		Other int `json:"Temp"`
	}
	type takenInAnotherCase struct {
		Temp  int `json:"temp_°C"`
		Other int `json:"temp"`
	}
	type shadowing struct {
		reading
		Temp int `json:"temp_°F"`
	}
	type valid struct {
		Temp int `json:"celsius"`
	}

	wantDecoded(t, `{"Temp":1}`, taken{Other: 1})
	wantDecoded(t, `{"Temp":1,"temp":2}`, takenInAnotherCase{Temp: 1, Other: 2})
	wantDecoded(t, `{"Temp":1}`, shadowing{Temp: 1})
	wantInvalid(t, table.StrictJSON[valid]{}, `{"Temp":1}`)
}

func TestEntryWithAFormerNameIsRefused(t *testing.T) {
	type open struct {
		reading
		Extra entries `json:",embed"`
	}
	wantRefused(t, "JSON", store(open{Extra: entries{"Temp": 1}}).json, "open.Extra[Temp]")
}

func TestRewriteDropsFormerNames(t *testing.T) {
	for _, test := range []struct {
		name, stored string
		change       func(*[]reading)
		want         string
	}{
		{
			name:   "changed",
			stored: `[{"Temp":1}]`,
			change: func(r *[]reading) { (*r)[0].N++ },
			want:   `[{"temp_°C":1,"N":1}]`,
		},
		{
			name:   "cleared",
			stored: `[{"Temp":1,"temp_°C":2}]`,
			change: func(r *[]reading) { (*r)[0].Temp = 0 },
			want:   `[{}]`,
		},
		{
			name:   "beside an unknown field",
			stored: `[{"Temp":1,"x":2}]`,
			change: func(*[]reading) {},
			want:   `[{"x":2,"temp_°C":1}]`,
		},
	} {
		got, err := rewrite("JSON", []byte(test.stored), test.change)
		if string(got) != test.want {
			t.Errorf("%s: got %s and %v, want %s", test.name, got, err, test.want)
		}
	}
}

func TestPlainStructsPayNothingForFormerNames(t *testing.T) {
	b := []byte(encodeJSON(t, someRecord))
	plain := testing.AllocsPerRun(100, func() { json.Unmarshal(b, new(record)) })
	checked := testing.AllocsPerRun(100, func() { table.JSON[record]{}.Decode(b) })
	if checked > plain+2 { // the race detector drops pooled buffers at random
		t.Errorf("Decode makes %v allocations, json.Unmarshal %v, want at most 2 more", checked, plain)
	}
}
