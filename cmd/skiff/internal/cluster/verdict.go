package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// reportVerdict prints a verdict, and returns the error for the exit code 5 unless writes are known to
// commit. The verdict is that error's message.
func reportVerdict(w io.Writer, format string, v skiff.Verdict) error {
	if err := printVerdict(w, format, v); err != nil {
		return err
	}
	if v.Writes != skiff.WritesCommit {
		return cli.AlreadyReported(cli.ErrUnhealthy)
	}
	return nil
}

// printVerdict prints the output of "skiff peers --verdict".
func printVerdict(w io.Writer, format string, v skiff.Verdict) error {
	if format != "table" {
		return cli.PrintJSON(w, v)
	}

	safe := "safe to stop: " + cmp.Or(strings.Join(v.SafeToStop, " "), "none")
	lines := append(problemLines(v.Problems), toleranceLine(v), safe)
	_, err := fmt.Fprintln(w, strings.Join(lines, "\n"))
	return err
}

// problemLines returns a line for each problem. It omits a plain wait for the cluster, which each
// member reports during an election.
func problemLines(problems []skiff.HealthProblem) (lines []string) {
	for _, p := range problems {
		line := p.Member + ": " + p.Detail
		if p.Code == skiff.ProblemSplitBrain {
			line = "warning: " + p.Detail + "."
		}
		if p.Code != skiff.ProblemNotReady && p.Detail != "" && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return lines
}

// toleranceLine states how many more voters can fail before writes fail, or why they already do.
func toleranceLine(v skiff.Verdict) string {
	count := fmt.Sprintf("voters available: %d of %d", v.Available, v.Voters)
	if v.FullDisks > 0 && v.Writes == skiff.WritesCommit {
		count += fmt.Sprintf(", %d with a full disk", v.FullDisks)
	}

	switch {
	case v.Writes == skiff.WritesNoQuorum:
		return fmt.Sprintf("warning: no quorum (%s, %d needed)", count, v.Voters/2+1)
	case v.Writes == skiff.WritesUnknown:
		return fmt.Sprintf("warning: this node cannot tell whether writes commit (%s); ask another with --node", count)
	case v.Writes == skiff.WritesNoLeader:
		return fmt.Sprintf("warning: no leader (%s); if that lasts, the logs of the nodes say why", count)
	case v.Writes == skiff.WritesReadOnly:
		return fmt.Sprintf("warning: the cluster is read-only, because too many disks are full (%s)", count)
	case v.DependsOnLinks():
		return fmt.Sprintf("warning: the cluster may not survive another failure: "+
			"a voter is partitioned, or has just failed (%s)", count)
	case v.Tolerance == 0:
		return fmt.Sprintf("warning: the cluster cannot survive another failure (%s)", count)
	case v.Tolerance == 1:
		return fmt.Sprintf("the cluster survives 1 more failure (%s)", count)
	}
	return fmt.Sprintf("the cluster survives %d more failures (%s)", v.Tolerance, count)
}

// printLines prints each line, cut to a width.
func printLines(w io.Writer, width int, lines []string) {
	for _, line := range lines {
		fmt.Fprintf(w, "%.*s\n", width, line)
	}
}
