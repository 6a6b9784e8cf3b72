package data_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A mistake is noticed three minutes later, at 450 puts a second. TrailingLogs alone covers 23 s.
func TestUndoUnderLoad(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		trailingTime, noticedAfter time.Duration
		code                       int
		says                       string
	}{
		"by default":           {noticedAfter: 3 * time.Minute},
		"without TrailingTime": {trailingTime: -1, noticedAfter: time.Minute, code: 1, says: "history"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
					o.TrailingTime = test.trailingTime
				}))
				s := &undoSite{c, t, c.DB(0), filepath.Join(t.TempDir(), "cluster.skiff")}
				s.write("k=good")
				s.want(0, "", "backup", "")
				mistake := s.write("k")

				begun := time.Now()
				for i := range 450 * int(test.noticedAfter.Seconds()) {
					time.Sleep(time.Until(begun.Add(time.Duration(i) * time.Second / 450)))
					s.write(fmt.Sprintf("load/%d=%0100d", i%1000, i))
				}
				if late := time.Since(begun) - test.noticedAfter; late > time.Second {
					t.Fatalf("the puts have taken %v too long for their rate", late)
				}

				s.want(test.code, test.says, "undo", "--from %d --to %[1]d --yes", mistake)
				if restored, err := s.db.Has([]byte("k"), nil); err != nil || restored != (test.code == 0) {
					t.Errorf("the key exists: got %t, %v after exit code %d", restored, err, test.code)
				}
			})
		})
	}
}
