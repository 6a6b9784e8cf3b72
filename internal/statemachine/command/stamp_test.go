package command_test

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Existing logs contain these encodings, see TestGoldenCommands.
func TestGoldenStamps(t *testing.T) {
	for _, test := range []struct {
		stamp command.Stamp
		want  string
	}{
		{command.Stamp{}, "0000000000000000 00"},
		{command.Stamp{Time: 1_700_000_000_000_000}, "00060a24181e4000 00"},
		{command.Stamp{Time: -1, Caller: "client:a"}, "ffffffffffffffff 08" + hex.EncodeToString([]byte("client:a"))},
	} {
		encoded := command.EncodeStamp(test.stamp)
		if hex.EncodeToString(encoded) != strings.ReplaceAll(test.want, " ", "") {
			t.Errorf("%+v is encoded as %x, want %s", test.stamp, encoded, test.want)
		}
		for _, ofALaterVersion := range []string{"", "more"} {
			decoded, err := command.DecodeStamp(append(encoded, ofALaterVersion...))
			mustEqual(t, decoded, test.stamp, err)
		}
	}
	none, err := command.DecodeStamp(nil)
	mustEqual(t, none, command.Stamp{}, err)
}

func TestChecksumRevealsEachFlippedBit(t *testing.T) {
	cmd := command.EncodeResolve(1, command.Proof{}, 2)
	for length := range 40 {
		plain := command.EncodeStamp(command.Stamp{Time: 1, Caller: strings.Repeat("a", length)})
		stamp := command.AppendChecksum(plain, cmd)

		for _, valid := range [][]byte{nil, plain, stamp, append(stamp, "of a later version"...)} {
			if !command.Intact(valid, cmd) {
				t.Errorf("the stamp %x is refused", valid)
			}
		}

		for end := 1; end < len(stamp); end++ {
			if end != len(plain) && command.Intact(stamp[:end], cmd) {
				t.Errorf("the truncated stamp %x passes", stamp[:end])
			}
		}

		for _, part := range [][]byte{stamp, cmd} {
			for bit := range 8 * len(part) {
				part[bit/8] ^= 1 << (bit % 8)
				if command.Intact(stamp, cmd) {
					t.Errorf("bit %d of %x is flipped, and passes", bit, part)
				}
				part[bit/8] ^= 1 << (bit % 8)
			}
		}
	}
}

func FuzzDecodeStamp(f *testing.F) {
	addSeeds(f, command.EncodeStamp(command.Stamp{Time: 1_700_000_000_000_000, Caller: "client:a"}))
	f.Add(command.EncodeStamp(command.Stamp{Caller: strings.Repeat("a", command.MaxCaller)}))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := command.DecodeStamp(b)
		if command.Intact(b, nil) && err != nil {
			t.Errorf("an intact stamp does not decode: %v", err)
		}
		if err != nil {
			mustBeMalformed(t, err)
			return
		}
		if len(s.Caller) > command.MaxCaller {
			t.Errorf("a caller's name of %d bytes, want at most %d", len(s.Caller), command.MaxCaller)
		}
		again, err := command.DecodeStamp(command.EncodeStamp(s))
		mustEqual(t, again, s, err)
	})
}
