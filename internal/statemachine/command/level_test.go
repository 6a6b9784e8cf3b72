package command_test

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/golden"
)

// threeLevels is a list of feature levels in which levels 2 and 3 each allow something new.
var threeLevels = command.Levels{
	{Number: 1, Kind: command.KindRegister, Condition: command.CondVersion, Op: command.OpDelete},
	{Number: 2, Kind: command.KindWrite, Condition: command.CondRange, Op: command.OpDelete},
	{Number: 3, Kind: command.KindWrite, Condition: command.CondRange, Op: command.OpAppend},
}

func TestNeededFeatureLevel(t *testing.T) {
	put, appended := command.Op{}, command.Op{Kind: command.OpAppend}
	version, inRange := command.Condition{Kind: command.CondVersion}, command.Condition{Kind: command.CondRange}
	for _, test := range []struct {
		name   string
		kind   command.Kind
		writes []command.Write
		want   uint64
	}{
		{"an old kind", command.KindInit, nil, 1},
		{"a new kind", command.KindWrite, nil, 2},
		{"an old condition", 0, []command.Write{{Conditions: []command.Condition{version}}}, 1},
		{"a new condition", 0, []command.Write{{Conditions: []command.Condition{version, inRange, version}}}, 2},
		{"an old operation", 0, []command.Write{{Ops: []command.Op{put}}}, 1},
		{"a new operation", 0, []command.Write{{Ops: []command.Op{put, appended, put}}}, 3},
		{"a new operation in the second write", 0, []command.Write{{Ops: []command.Op{put}}, {Ops: []command.Op{appended}}}, 3},
		{"a later kind", command.KindResolve, nil, 4},
	} {
		if got := threeLevels.LowestFor(test.kind, test.writes...); got != test.want {
			t.Errorf("%s needs level %d, want %d", test.name, got, test.want)
		}
	}
}

// Released versions validate log entries against these levels, so they must not change.
func TestFeatureLevelsOfReleasedVersions(t *testing.T) {
	var levels []string
	for _, l := range command.SupportedLevels {
		levels = append(levels, fmt.Sprintf("level %d since %s: command %d, condition %d, operation %d",
			l.Number, l.Since, l.Kind, l.Condition, l.Op))
	}
	golden.Released(t, "testdata/released.txt", levels)
}

// This test fails if a new kind has no feature level.
func TestEveryKindHasFeatureLevel(t *testing.T) {
	levels := command.SupportedLevels
	for i, level := range levels {
		if level.Number != uint64(i)+1 || level.Since == "" || level.Brings == "" {
			t.Errorf("line %d is %+v, want that number, a version and a description", i+1, level)
		}
	}
	latest := levels.Latest()
	isUnknown := func(err error) bool { return errors.Is(err, command.ErrUnknown) }
	for k := 1; k <= math.MaxUint8; k++ {
		n := byte(k)
		if _, err := command.Decode([]byte{command.Version, 0xcc, n}); isUnknown(err) != (k > int(latest.Kind)) {
			t.Errorf("command %d: the latest with a level is %d; decoding gives %v", k, latest.Kind, err)
		}
		if _, err := command.DecodeWrite([]byte{0x91, 0xcc, n, 0xc4, 1, 'k'}); isUnknown(err) != (k > int(latest.Condition)) {
			t.Errorf("condition %d: the latest with a level is %d; decoding gives %v", k, latest.Condition, err)
		}
		if w, err := command.DecodeWrite([]byte{0x90, 0x91, 0xc4, 1, 'k', n, 0xc4, 0}); err == nil && w.Ops[0].Kind > latest.Op {
			t.Errorf("operation %d: the latest with a level is %d", k, latest.Op)
		}
	}
}
