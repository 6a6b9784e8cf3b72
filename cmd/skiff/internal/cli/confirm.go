package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

// Confirm asks the user to confirm, and returns an error unless the answer is "yes".
func Confirm(ctx context.Context, e *Env) error {
	fmt.Fprint(e.Stderr, `Type "yes" to continue: `)
	type answer struct {
		line string
		err  error
	}
	answers := make(chan answer, 1)
	go func() {
		line, err := bufio.NewReader(e.Stdin).ReadString('\n')
		answers <- answer{line, err}
	}()
	select {
	case a := <-answers:
		switch reply := strings.TrimSpace(a.line); {
		case reply == "yes":
			return nil
		case reply == "" && errors.Is(a.err, io.EOF):
			return Usagef("no answer on standard input; nothing was changed. Use --yes to skip the question")
		case a.err != nil && !errors.Is(a.err, io.EOF):
			return a.err
		}
		return errors.New("not confirmed; nothing was changed")
	case <-ctx.Done():
		return ctx.Err() // leaks the reader, but the process is about to exit
	}
}
