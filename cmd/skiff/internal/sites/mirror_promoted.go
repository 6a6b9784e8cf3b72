package sites

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/mirror"
)

// promotedFile records the promotion of a --to-dir directory whose mirror has run with --merge or
// --replace. The promotion removes all metadata from the database, so the restart of that command
// would look like its first run, and erase the writes made since.
//
// The file holds the value for --accept, and the flags: "k3vq7xw2ma5d --replace".
const promotedFile = "skiff-promoted"

var choiceFlags = map[mirror.Choice]string{mirror.Merge: "--merge", mirror.Replace: "--replace"}

// notePromotion writes promotedFile, if the mirror needs it. It precedes the promotion, because the
// file has no effect while the directory is a copy.
func notePromotion(dir string, s mirror.Status) error {
	if dir == "" || len(s.Choices) == 0 {
		return nil
	}

	words := []string{strings.ToLower(rand.Text()[:12])}
	for _, choice := range s.Choices {
		words = append(words, choiceFlags[choice])
	}
	return datadir.WriteFileAtomic(filepath.Join(dir, promotedFile), []byte(strings.Join(words, " ")+"\n"))
}

// checkNotPromoted returns a *mirror.RepeatedChoiceError if a run would undo the promotion of a
// directory with a flag from before it.
func (m *mirrorEndpoints) checkNotPromoted(ctx context.Context, target mirror.Target, o mirror.Options) error {
	if m.dir == "" || o.OnDifference == mirror.Stop {
		return nil
	}
	copies, err := m.statuses(ctx, target)
	if err != nil || slices.ContainsFunc(copies, func(s mirror.Status) bool { return bytes.Equal(s.Into, o.Into) }) {
		return err
	}

	text, err := os.ReadFile(filepath.Join(m.dir, promotedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	words := strings.Fields(string(text))
	if err != nil || !slices.Contains(words, choiceFlags[o.OnDifference]) || o.Accept == words[0] {
		return err
	}
	return &mirror.RepeatedChoiceError{State: words[0], Err: fmt.Errorf("%w: %s", mirror.ErrPromoted, m.dir)}
}
