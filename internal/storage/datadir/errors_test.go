package datadir

import (
	"io"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Each error text states the problem and what to do about it.
func TestErrorTexts(t *testing.T) {
	for _, test := range []struct {
		err  error
		want string
	}{
		{&InUseError{"/d", "pid 1, /unix/a"}, `data directory /d: in use by pid 1, /unix/a`},
		{
			&MismatchError{"/d", "format", "4", "3"},
			`data directory /d: has format "4", not "3"; run a later version of Skiff, which wrote it`,
		},
		{
			&MismatchError{"/d", "format", "1", "3"},
			`data directory /d: has format "1", not "3"; run commit e128fe1 of Skiff, the last one that reads it`,
		},
		{
			&MismatchError{"/d", "address", "/unix/a", "/unix/b"},
			`data directory /d: has address "/unix/a", not "/unix/b"; give each node its own directory, if two were swapped; ` +
				`or say that the node has moved (MovedFrom, --moved-from); another node begins with an empty directory`,
		},
		{
			&MismatchError{"/d", "log store", "bolt", "wal"},
			`data directory /d: has log store "bolt", not "wal"; open it with its own log store; ` +
				`or, if the other members have a leader, move the directory away and let the node join again`,
		},
		{
			&MismatchError{"/d", "cluster id", "ab", "cd"},
			`data directory /d: has cluster id "ab", not "cd"; join the cluster that it belongs to, or use another directory`,
		},
		{&CorruptError{"/d/skiff.json", io.ErrUnexpectedEOF}, `/d/skiff.json is damaged: unexpected EOF; ` + errs.RepairAdvice},
	} {
		if got := test.err.Error(); got != test.want {
			t.Errorf("%T:\n got %s\nwant %s", test.err, got, test.want)
		}
	}
}
