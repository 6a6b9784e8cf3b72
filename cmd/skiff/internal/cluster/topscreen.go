package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// topColumns are the columns of "skiff top" from left to right. The number is the rank: a narrow
// terminal omits high ranks first, and always shows rank 0.
var topColumns = []column[TopRow]{
	{"ADDRESS", 0, func(r TopRow) string { return r.Address }},
	{"ROLE", 0, func(r TopRow) string { return roleCell(r.MemberStatus) }},
	{"ZONE", 6, func(r TopRow) string { return zoneCell(r.MemberStatus) }},
	{"CONTACT", 4, func(r TopRow) string { return cli.TimeCell(r.LastContact) }},
	{"LAG", 1, func(r TopRow) string { return cli.NumberCell(r.Lag) }},
	{"LAG BYTES", 8, func(r TopRow) string { return cli.SizeCell(r.LagBytes) }},
	{"LATENCY", 5, func(r TopRow) string { return peerLatencyCell(r.MemberStatus) }},
	{"WRITES/S", 1, func(r TopRow) string { return cli.RateCell(r.WritesPerSecond) }},
	{"WRITE P50", 7, statsCell(func(s *skiff.Stats) string { return cli.TimeCell(s.Writes.Latency.P50) })},
	{"WRITE P99", 2, statsCell(func(s *skiff.Stats) string { return cli.TimeCell(s.Writes.Latency.P99) })},
	{"READS/S", 1, func(r TopRow) string { return cli.RateCell(r.ReadsPerSecond) }},
	{"READ P50", 7, statsCell(func(s *skiff.Stats) string { return cli.TimeCell(s.Reads.Latency.P50) })},
	{"READ P99", 2, statsCell(func(s *skiff.Stats) string { return cli.TimeCell(s.Reads.Latency.P99) })},
	{"TRANSFER", 3, statsCell(func(s *skiff.Stats) string { return transfersCell(s.SnapshotTransfers) })},
}

// statsCell wraps a cell function that needs the member's statistics. The cell is "-" if the member
// did not respond.
func statsCell(cell func(*skiff.Stats) string) func(TopRow) string {
	return func(r TopRow) string {
		if r.Stats == nil {
			return "-"
		}
		return cell(r.Stats)
	}
}

// screen prints the output of "skiff top".
type screen struct {
	e          *cli.Env
	format     string
	live       bool       // update the table in place: a terminal, and NO_COLOR is not set
	width      func() int // of the terminal, which may be resized
	hasPrinted bool       // show has printed to standard output before
}

func newScreen(e *cli.Env, format string) *screen {
	live := format == "table" && cli.IsTerminal(e.Stdout) && e.Getenv("NO_COLOR") == ""
	return &screen{e: e, format: format, live: live, width: func() int { return terminalWidth(e.Stdout) }}
}

// terminalWidth returns the number of columns of a terminal, or math.MaxInt if it is unknown.
func terminalWidth(stream any) int {
	if f, ok := stream.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
	}
	return math.MaxInt
}

// cancelOnQuitKey puts the terminal into raw mode, and returns a context that is canceled when the
// user types q, Ctrl-C or Ctrl-D. Until restore is called, output lines must end with "\r\n".
func (s *screen) cancelOnQuitKey(ctx context.Context) (_ context.Context, restore func(), err error) {
	if !s.live || !cli.IsTerminal(s.e.Stdin) {
		return ctx, func() {}, nil
	}

	stdin := s.e.Stdin.(*os.File)
	before, err := term.MakeRaw(int(stdin.Fd()))
	if err != nil {
		return nil, nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	keys, err := cli.OpenInput(ctx, s.e, "-")
	if err != nil {
		cancel()
		return nil, nil, errors.Join(err, term.Restore(int(stdin.Fd()), before))
	}

	var reading sync.WaitGroup
	reading.Go(func() {
		defer cancel()
		defer func() { _ = keys.Close() }()
		const quitKeys = "qQ\x03\x04" // the last two are Ctrl-C and Ctrl-D
		for key := make([]byte, 1); ; {
			if _, err := keys.Read(key); err != nil || strings.Contains(quitKeys, string(key)) {
				return
			}
		}
	})
	return ctx, func() {
		cancel()
		reading.Wait()
		_ = term.Restore(int(stdin.Fd()), before) // the terminal may be gone
	}, nil
}

// show prints one update of "skiff top": the rows, or failure if it is not nil. A live screen (a
// terminal) is redrawn in place, and shows a failure instead of the table. Otherwise tables follow
// each other, and a failure goes to standard error.
func (s *screen) show(rows []TopRow, failure error) error {
	members := make([]skiff.MemberStatus, len(rows))
	for i, r := range rows {
		members[i] = r.MemberStatus
	}
	verdict := skiff.Diagnose(members)

	var text bytes.Buffer
	switch {
	case failure != nil && !s.live:
		cli.Report(s.e.Stderr, failure, s.format != "table")
		return nil
	case failure != nil:
		cli.Report(&text, failure, false)
	default:
		if s.hasPrinted && !s.live && s.format == "table" {
			fmt.Fprintln(&text)
		}
		header, cells := fitColumns(topColumns, rows, s.maxWidth())
		if err := cli.PrintRows(&text, s.format, rows, header, cells); err != nil {
			return err
		}
		if slow := slowLine(rows); slow != "" && s.format == "table" {
			fmt.Fprintf(&text, "%.*s\n", min(s.maxWidth(), maxLine), slow)
		}
		s.showVerdict(&text, verdict)
	}

	s.hasPrinted = true
	out := text.String()
	if s.live {
		out = redrawInPlace(out, rows)
	}
	_, err := io.WriteString(s.e.Stdout, out)
	return err
}

// showVerdict prints the problems and the fault tolerance below the table on a live screen.
// Otherwise it prints the problems to standard error.
func (s *screen) showVerdict(text io.Writer, v skiff.Verdict) {
	switch {
	case s.live:
		printLines(text, min(s.maxWidth(), maxLine), append(problemLines(v.Problems), toleranceLine(v)))
	case s.format == "table":
		printLines(s.e.Stderr, maxLine, problemLines(v.Problems))
	}
}

// maxLine is the maximum length of a line below the table.
const maxLine = 2000

// slowLine describes the most recent slow request on any member, including its slowest phase. It
// returns "" if no request was slow.
func slowLine(rows []TopRow) string {
	var address string
	var latest *skiff.LatestSlowRequest
	for _, r := range rows {
		if r.Stats != nil && r.Stats.SlowRequest != nil && (latest == nil || r.Stats.SlowRequest.Ago < latest.Ago) {
			address, latest = r.Address, r.Stats.SlowRequest
		}
	}
	if latest == nil {
		return ""
	}

	phase, longest := "leader", latest.Leader // time spent waiting for a leader
	for _, p := range []struct {
		name string
		took time.Duration
	}{{"queue", latest.Queue}, {"commit", latest.Commit}, {"apply", latest.Apply}} {
		if p.took > longest {
			phase, longest = p.name, p.took
		}
	}

	return fmt.Sprintf("slow %s: %s (%s), %s ago at %s",
		latest.Request, cli.TimeCell(latest.Total), phase, latest.Ago.Round(time.Second), address)
}

// maxWidth returns the terminal's width on a live screen, and math.MaxInt otherwise.
func (s *screen) maxWidth() int {
	if !s.live {
		return math.MaxInt
	}
	return s.width()
}

// Escape sequences for terminals (ECMA-48).
const (
	cursorHome = "\x1b[H"
	clearLine  = "\x1b[K" // from the cursor to the end of the line
	clearBelow = "\x1b[J"
	bold       = "\x1b[1m"
	green      = "\x1b[32m"
	yellow     = "\x1b[33m"
	red        = "\x1b[31m"
	resetStyle = "\x1b[0m"
)

// redrawInPlace adds colours to table, and the escape sequences that overwrite the previous table.
func redrawInPlace(table string, rows []TopRow) string {
	var b strings.Builder
	b.WriteString(cursorHome)
	for i, line := range strings.Split(strings.TrimSuffix(table, "\n"), "\n") {
		colour := ""
		switch {
		case i == 0: // the header
			colour = bold
		case i <= len(rows): // lines below the rows get no colour
			colour = rowColour(rows[i-1])
		}
		if colour != "" {
			line = colour + line + resetStyle
		}
		b.WriteString(line + clearLine + "\r\n")
	}
	b.WriteString(clearBelow)
	return b.String()
}

// rowColour returns green for the leader, no colour for a healthy follower, yellow for a candidate
// or for a follower with an unknown lag or a snapshot transfer, and red for a stalled or any other
// member.
func rowColour(r TopRow) string {
	switch {
	case r.Stalled:
		return red
	case r.Role == skiff.StateLeader:
		return green
	case r.Role == skiff.StateFollower && r.Lag >= 0 && (r.Stats == nil || len(r.Stats.SnapshotTransfers) == 0):
		return ""
	case r.Role == skiff.StateFollower || r.Role == skiff.StateCandidate:
		return yellow
	}
	return red
}
