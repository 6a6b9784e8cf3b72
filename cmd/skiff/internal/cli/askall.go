package cli

import (
	"errors"
	"sync"

	"github.com/skiffdb/skiff"
)

// Answer is the result from one node, or its error.
type Answer[T any] struct {
	Address string
	Value   T
	Err     error
}

// AskAll calls ask for all nodes concurrently.
func AskAll[T any](nodes []string, ask func(node string) (T, error)) []Answer[T] {
	answers := make([]Answer[T], len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			value, err := ask(node)
			answers[i] = Answer[T]{node, value, err}
		})
	}
	wg.Wait()
	return answers
}

// Failures joins the errors in answers. Each error already names its node.
func Failures[T any](answers []Answer[T]) error {
	var errs []error
	for _, a := range answers {
		if a.Err != nil {
			errs = append(errs, a.Err)
		}
	}
	return errors.Join(errs...)
}

// FailedState returns the text for a table's state column when the request to a node has failed.
func FailedState(err error) string {
	if errors.Is(err, skiff.ErrUnreachable) {
		return "unreachable"
	}
	return OutcomeOf(err).Kind
}
