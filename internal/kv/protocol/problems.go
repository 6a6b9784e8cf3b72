package protocol

import (
	"encoding/json"
	"slices"

	"github.com/skiffdb/skiff/internal/base/problem"
)

// Bounds for the problems of one error. An error has one for each node that was tried.
const maxProblems, maxProblemBytes = 32, 64 << 10

// appendProblems appends a zero byte, and any problems in JSON, to an error's codes.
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
