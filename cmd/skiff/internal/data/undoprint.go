package data

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/backup"
)

// commitFilter narrows the list of commits.
type commitFilter struct {
	since, until timeFlag
	minKeys      int
}

func (f commitFilter) matches(c skiff.Commit) bool {
	listed := c.Time.Truncate(time.Second) // so that --until includes the time that the list shows
	return len(c.Changes) >= f.minKeys && !c.Time.Before(f.since.at) &&
		(f.until.at.IsZero() || !listed.After(f.until.at))
}

// list prints the commits since the backup.
func (u *undo) list(ctx context.Context) error {
	now, err := u.latest(ctx)
	if err != nil {
		return err
	}

	const columns = "%-*v  %-25v  %7v  %7v  %v"
	width := max(len("VERSION"), len(fmt.Sprint(now)))
	out := newRowStream(u.e.Stdout, u.format,
		fmt.Sprintf(columns, width, "VERSION", "TIME", "PUTS", "DELETES", "FIRST KEY"))
	printCommit := func(c skiff.Commit) error {
		if !u.filter.matches(c) {
			return nil
		}

		puts, deletes, key := 0, 0, c.Changes[0].Key
		for _, change := range c.Changes {
			if change.Deleted {
				deletes++
			} else {
				puts++
			}
		}

		return out.print(
			fmt.Sprintf(columns, width,
				c.Version, c.Time.Format(time.RFC3339), puts, deletes, fmt.Sprintf("%.100q", key)),
			fmt.Sprintf(`"version":%d,"time":%q,"puts":%d,"deletes":%d`,
				c.Version, c.Time.UTC().Format(time.RFC3339Nano), puts, deletes),
			key)
	}

	var made time.Time
	err = u.withBackup(ctx, func(b *backup.Reader) error {
		made = time.UnixMicro(b.Manifest.Made)
		return u.eachCommit(ctx, b.Manifest.Index, now, printCommit)
	})
	if err != nil {
		return errors.Join(err, out.Flush())
	}

	if err := out.close(); err != nil {
		return err
	}
	if u.format == "table" {
		u.explainList(out.rows, made)
	}
	return nil
}

// explainList says why the list may lack the mistake.
func (u *undo) explainList(rows int, backupTime time.Time) {
	since, until := u.filter.since.at, u.filter.until.at
	switch {
	case rows > 0:
	case !until.IsZero() && until.Before(since): // at 14:07, --until 14:10 means yesterday
		u.notef("no matching commit: --until %s is before --since %s\n",
			until.Format(time.RFC3339), since.Format(time.RFC3339))
	default:
		u.notef("no matching commit since the backup; if the mistake is older, use an older backup\n")
	}
	if since.Before(backupTime) {
		u.notef("The list begins only at the backup, %s. %s\n", backupTime.Format(time.RFC3339), olderBackupAdvice)
	}
}

// printKeys prints the action for each key. After an undo, a table has only the keys that stay.
func (u *undo) printKeys(p *undoPlan) error {
	out := newRowStream(u.e.Stdout, u.format, "ACTION   KEY")
	for _, k := range p.Keys {
		if reverted := k.needsWrite() || k.Action == undoDone; reverted && !u.dryRun && u.format == "table" {
			continue
		}
		if err := out.print(
			fmt.Sprintf("%-7s  %q", k.Action, k.Key), fmt.Sprintf(`"action":%q`, k.Action), []byte(k.Key),
		); err != nil {
			return err
		}
	}
	return out.close()
}

// summary counts the keys by action.
func (p *undoPlan) summary() string {
	counts := map[undoAction]int{}
	for _, k := range p.Keys {
		counts[k.Action]++
	}

	lines := []string{fmt.Sprintf("%d keys", len(p.Keys))}
	add := func(action undoAction, meaning string) {
		if counts[action] > 0 {
			lines = append(lines, fmt.Sprintf("%9d  %-7s  %s", counts[action], action, meaning))
		}
	}
	add(undoRestore, "back to their earlier values")
	add(undoDelete, "did not exist before")
	add(undoDone, "had their earlier values already")
	add(undoNewer, "stay: they were written later")
	add(undoExpired, "stay: their earlier deadlines have passed")
	add(undoLeased, "stay: they had a lease or an unknown deadline; see --revive")
	add(undoLinked, "stay: a link has brought them, and would delete them in the partner too; see --delete-linked")
	add(undoOwned, "stay: only their owner may write them")
	return strings.Join(lines, "\n")
}

// rowStream prints a table, a JSON array or JSON lines. Unlike cli.PrintRows, it keeps no rows.
type rowStream struct {
	*bufio.Writer
	format, header string
	rows           int
}

func newRowStream(w io.Writer, format, header string) *rowStream {
	return &rowStream{Writer: bufio.NewWriter(w), format: format, header: header}
}

// print prints a row: the line of a table, or the JSON fields with the key.
func (s *rowStream) print(line, fields string, key []byte) error {
	if s.format != "table" {
		line = string(records.AppendField([]byte("{"+fields+","), "key", key)) + "}"
	}
	line = escapeControls(line)

	switch s.rows++; {
	case s.format == "json" && s.rows == 1:
		line = "[\n" + line
	case s.format == "json":
		line = ",\n" + line
	case s.format == "table" && s.rows == 1:
		line = s.header + "\n" + line + "\n"
	default:
		line += "\n"
	}
	return cli.WriteWhole(s.Writer, []byte(line))
}

func (s *rowStream) close() error {
	if s.format == "json" && s.rows == 0 {
		fmt.Fprint(s, "[]\n")
	} else if s.format == "json" {
		fmt.Fprint(s, "\n]\n")
	}
	return s.Flush()
}
