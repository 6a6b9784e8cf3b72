package main

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestTurnsDependOnSeedAndCase(t *testing.T) {
	s := schedule{Seed: 1, Rounds: 12}
	turns := s.turns("a", 5)
	if !reflect.DeepEqual(turns, s.turns("a", 5)) {
		t.Error("the same seed gives another order")
	}
	if reflect.DeepEqual(turns, s.turns("b", 5)) || reflect.DeepEqual(turns, schedule{Seed: 2, Rounds: 12}.turns("a", 5)) {
		t.Error("another case or seed gives the same order")
	}
}

// No system has a favoured position in the order, or always follows the same system and inherits
// its background work.
func TestTurnsAreFair(t *testing.T) {
	const n, rounds = 4, 4000
	var position, follows [n][n]int
	for _, round := range (schedule{Seed: 1, Rounds: rounds}).turns("a", n) {
		if !slices.Equal(slices.Sorted(slices.Values(round)), []int{0, 1, 2, 3}) {
			t.Fatalf("round %v does not have each system once", round)
		}
		for at, system := range round {
			position[system][at]++
			if at > 0 {
				follows[system][round[at-1]]++
			}
		}
	}
	uneven := func(count int) bool { return count < rounds/n*9/10 || count > rounds/n*11/10 }
	for i := range n {
		if slices.ContainsFunc(position[i][:], uneven) || slices.ContainsFunc(without(follows[i][:], i), uneven) {
			t.Errorf("system %d: positions %v, predecessors %v", i, position[i], follows[i])
		}
	}
}

// scripted is a subject that logs its slices. The rate of each slice is its position in the log.
type scripted struct {
	name               string
	log                *[]string
	beginErr, sliceErr error
	rates              []float64
}

func (s *scripted) begin(benchCase, time.Duration) error { return s.beginErr }

func (s *scripted) slice() error {
	s.rates, *s.log = append(s.rates, float64(len(*s.log))), append(*s.log, s.name)
	return s.sliceErr
}

func (s *scripted) end() (measurement, error) { return measurement{Rates: s.rates}, nil }

func entrantsOf(log *[]string, all ...*scripted) (entrants []namedSubject) {
	for _, s := range all {
		s.log = log
		entrants = append(entrants, namedSubject{s.name, s})
	}
	return entrants
}

func TestRunPairsSlicesByRound(t *testing.T) {
	var log []string
	s, c := schedule{Seed: 7, Rounds: 6}, benchCase{"put, leader", 1}
	entrants := entrantsOf(
		&log,
		&scripted{name: "a"},
		&scripted{name: "unable", beginErr: errUnsupported},
		&scripted{name: "b"},
		&scripted{name: "c"},
	)

	result, err := s.run(t.Context(), c, entrants)
	if err != nil || len(result.Systems) != 3 {
		t.Fatalf("got %+v, %v, want the 3 systems that support the case", result, err)
	}

	for round, order := range s.turns(c.String(), 3) {
		for at, i := range order {
			m := result.Systems[i]
			turn := len(order)*round + at // counted over all rounds
			wantRate := float64(turn)     // a scripted subject reports the number of its turn as its rate
			if log[turn] != m.System || m.Rates[round] != wantRate {
				t.Errorf("turn %d went to %s, and %s has the rates %v; want that system, and the rate %v in round %d",
					turn, log[turn], m.System, m.Rates, wantRate, round)
			}
		}
	}
}

func TestRunStops(t *testing.T) {
	broken := errors.New("broken")
	s := schedule{Rounds: 3}
	for _, failing := range []*scripted{{name: "x", beginErr: broken}, {name: "x", sliceErr: broken}} {
		_, err := s.run(t.Context(), benchCase{}, entrantsOf(new([]string), failing))
		if !errors.Is(err, broken) || !strings.HasPrefix(err.Error(), "x: ") {
			t.Errorf("%v, want the error with the system's name", err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var log []string
	if _, err := s.run(ctx, benchCase{}, entrantsOf(&log, &scripted{})); !errors.Is(err, context.Canceled) || len(log) > 0 {
		t.Errorf("cancelled: %v, after %d slices; want context.Canceled and no slice", err, len(log))
	}
}
