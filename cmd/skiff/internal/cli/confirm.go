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
	in, err := OpenInput(ctx, e, "-")
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()

	line, err := bufio.NewReader(in).ReadString('\n')
	switch reply := strings.TrimSpace(line); {
	case err != nil && !errors.Is(err, io.EOF):
		return err
	case reply == "yes":
		return nil
	case reply == "" && err != nil:
		return Usagef("no answer on standard input; nothing was changed. Use --yes to skip the question")
	}
	return errors.New("not confirmed; nothing was changed")
}
