package data

import (
	"bytes"
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// maxBatchLine is the maximum size of a line in bytes. A batch is at most 32 MiB, and JSON escaping
// expands a byte to at most six.
const maxBatchLine = 256 << 20

func NewBatchCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "batch [OPERATION...]",
		Short: "Apply several writes atomically",
		Long: `Apply several writes atomically. Pass the operations as arguments, or one per
line in a file or on standard input:

  put KEY VALUE     quoted as in a shell; # starts a comment
  put KEY {"a": 1}  JSON objects and arrays need no quotes
  del KEY
  {"op": "put", "key": "k", "value_b64": "AAE="}      "op" defaults to "put"
  {"op": "del", "key": "k"}

Nothing is expanded. Scripts can quote with bash's printf %q or ${v@Q}, Python's
shlex.quote or jq's @sh. A quote must close on its line, so write a line break
as in $'one\ntwo', and any byte as in $'\377' or $'\xff'.

A line is refused if it has invalid JSON, a backslash that escapes nothing, or a
shell's operator at the start or end of a word. Put such text into single
quotes, as in 'C:\temp', '5;' and '<b>'.

Arguments come before the lines of --file. With arguments, standard input is
read only with --file -.

For conditional writes, use 'skiff txn'.`,
		Example: `  skiff batch 'put from 90' 'put to 110' 'del lock'
  skiff batch --file operations.txt
  printf 'put a 1\ndel b\n' | skiff batch`,
	}

	file := cmd.Flags().String("file", "-", "read operations from `file`")
	c := cli.NewWriter(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.Check(); err != nil {
			return err
		}
		t, err := readTransaction(cmd, e, args, *file, false)
		if err != nil {
			return err
		}

		return c.Request(cmd.Context(), func(_ context.Context, db *skiff.DB) error {
			return db.Write(&t.Batch, nil)
		})
	}
	return cmd
}

// transaction holds the writes and conditions of "skiff batch" or "skiff txn". The embedded type
// parses JSON lines. This type adds lines of shell words, such as "put KEY VALUE".
type transaction struct{ records.Transaction }

func newTransaction(conditional bool) *transaction {
	return &transaction{records.Transaction{Conditional: conditional}}
}

// readTransaction parses args, and then the lines of --file. Without either, it reads standard
// input. An error in an argument is a usage error. If conditional is set, "if" lines are allowed:
// "txn" accepts them, "batch" does not.
func readTransaction(
	cmd *cobra.Command, e *cli.Env, args []string, file string, conditional bool,
) (*transaction, error) {
	t := newTransaction(conditional)
	if len(args) > 0 {
		lines := cli.NewLines("arguments", strings.NewReader(strings.Join(args, "\n")), maxBatchLine)
		if err := t.decode(lines); err != nil {
			return nil, cli.Usagef("%w", err)
		}
		if !cmd.Flags().Changed("file") {
			return t, nil
		}
	}

	in, err := cli.OpenInput(cmd.Context(), e, file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }()
	return t, t.decode(cli.NewLines(cli.InputName(file), in, maxBatchLine))
}

// decode adds the operations and conditions of all lines to t.
func (t *transaction) decode(in *cli.Lines) error {
	for {
		line, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if err := t.decodeLine(line); err != nil {
			return in.Fail(err)
		}
		if err := cli.CheckWriteSize("the batch", t.Size); err != nil {
			return in.Fail(err)
		}
	}
}

// decodeLine parses a line, and adds its operation or condition to t.
func (t *transaction) decodeLine(line []byte) error {
	line = bytes.TrimLeftFunc(line, unicode.IsSpace)
	trimmed := bytes.TrimRightFunc(line, unicode.IsSpace)
	if bytes.HasPrefix(trimmed, []byte("{")) {
		return t.DecodeJSON(trimmed)
	}
	if !utf8.Valid(trimmed) {
		return errors.New(`not valid UTF-8: save the text as UTF-8, or write such bytes as in $'\xff'`)
	}

	// Trailing spaces are data where printf %q can have written them: it escapes an ASCII space, and
	// leaves others bare, such as U+00A0. They are padding after a closing quote, or if they would
	// make the line invalid.
	spaces := leadingSpaces.Find(line[len(trimmed):])
	if len(spaces) > 0 && !endsWithCloser(trimmed) {
		if err := t.decodeWords(line[:len(trimmed)+len(spaces)]); err == nil {
			return nil
		}
	}
	return t.decodeWords(trimmed)
}

// leadingSpaces matches Unicode's spaces, but no control characters or line separators.
var leadingSpaces = regexp.MustCompile(`^\p{Zs}+`)

// endsWithCloser reports whether a line ends with a quote, or with the end of a JSON value, that has
// no backslash before it. printf %q escapes these characters.
func endsWithCloser(line []byte) bool {
	last := len(line) - 1
	return last > 0 && strings.IndexByte(`'"]}`, line[last]) >= 0 && line[last-1] != '\\'
}

// decodeWords parses a line of shell words. It adds nothing to t if it fails.
func (t *transaction) decodeWords(line []byte) error {
	words, err := cli.SplitWords(string(line))
	switch {
	case err != nil:
		return err
	case len(words) == 0:
		return nil
	case words[0] == "put" && len(words) == 3:
		t.Put([]byte(words[1]), []byte(words[2]))
	case words[0] == "del" && len(words) == 2:
		t.Delete([]byte(words[1]))
	case words[0] == "if":
		err = t.decodeCondition(words[1:])
	default:
		err = errors.New("want 'put KEY VALUE', 'del KEY' or a JSON object")
	}
	return err
}
