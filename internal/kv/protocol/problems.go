package protocol

import (
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
)

// Bounds for the problems of one error. An error has one for each node that was tried.
const maxProblems, maxProblemBytes = 32, 64 << 10

// appendProblems appends a zero byte, and any problems in JSON, to an error's codes. Version 0.19.0
// skips all of that, because JSON has no byte below 32, and that version no code above 31.
func appendProblems(codes []byte, problems []problem.Problem) []byte {
	codes = append(codes, 0)
	if len(problems) == 0 {
		return codes
	}
	encoded, _ := json.Marshal(problems[:min(len(problems), maxProblems)]) // strings cannot fail
	return append(codes, encoded...)
}

// decodeProblems returns the problems that follow the zero byte, or none if they are malformed.
func decodeProblems(encoded []byte) (problems []problem.Problem) {
	if len(encoded) == 0 || len(encoded) > maxProblemBytes || json.Unmarshal(encoded, &problems) != nil {
		return nil
	}
	return slices.Clone(problems[:min(len(problems), maxProblems)]) // a copy, which frees the rest
}

// phrases0190 are the phrases by which the messages of version 0.19.0 name a problem.
var phrases0190 = []struct{ phrase, code, detail string }{
	{"the disk hangs", problem.DiskHung, ""},
	{"catching up with", problem.CatchingUp, ""},
	{"replace this replica", problem.OrphanedReplica, ""},
	{"skiff ", problem.NeedsOperator, ""},
	{"even for deletions", problem.NoSpaceForDeletions, ""},
	{"does not take leadership", problem.NoSuccessor, ""},
	{"watches on one connection", problem.TooManyWatches, ""},
	{"(MaxKeySize)", problem.MaxKeySize, ""},
	{"(MaxValueSize)", problem.MaxValueSize, ""},
	{"(MaxBatchSize)", problem.MaxBatchSize, ""},
	{"(MaxReadSet)", problem.MaxReadSet, ""},
	{"cluster mismatch", problem.OtherCluster, "another cluster"},
	{"is unresponsive", problem.Unreachable, "timeout"},
}

var (
	quoted          = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`) // it may be a key
	unreachable0190 = regexp.MustCompile(`unreachable: (/[^\n;]+?): ([^\n;]+)`)
)

// Problems0190 returns the problems in a message of version 0.19.0, which sends only the text.
func Problems0190(text string) []problem.Problem {
	text = quoted.ReplaceAllString(text, "")
	problems := matchPhrases(text)
	for _, match := range unreachable0190.FindAllStringSubmatch(text, maxProblems) {
		node, cause := match[1], match[2]
		problems = append(problems, errs.Cause(node, problem.With(errors.New(cause), matchPhrases(cause)...)))
	}
	return problems
}

func matchPhrases(text string) (problems []problem.Problem) {
	for _, p := range phrases0190 {
		if strings.Contains(text, p.phrase) {
			problems = append(problems, problem.Problem{Code: p.code, Detail: p.detail})
		}
	}
	return problems
}
