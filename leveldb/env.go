package leveldb

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/bytesize"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// ReplicateFromEnv is a shorthand for [ConfigFromEnv] and [Configure]. Without SKIFF_ADDRESS,
// SKIFF_PEERS and SKIFF_JOIN, it changes nothing.
func ReplicateFromEnv() error {
	c, err := ConfigFromEnv()
	if err != nil {
		return err
	}
	return Configure(c)
}

// ConfigFromEnv reads a Config from environment variables. Without SKIFF_ADDRESS it returns the
// zero Config, which [Configure] ignores, or an error if SKIFF_PEERS or SKIFF_JOIN is set.
//
//	SKIFF_ADDRESS    the address of this machine
//	SKIFF_ACTIVE     "one" (the default) or "all"; see [Active]
//	SKIFF_PEERS      the addresses of all machines, separated by commas or spaces
//	SKIFF_JOIN       on a machine that is added later: the addresses of some existing machines
//	SKIFF_DIR        the directory for the cluster's data
//	SKIFF_LOCAL      paths of databases that are not replicated, separated as in PATH
//	SKIFF_READS      "linearizable" (the default) or "lease"
//	SKIFF_FAILOVER   the TTL of the active machine's lock, such as 15s
//	SKIFF_SECRET_FILE    the file with the cluster's secret; see [skiff.TLS]
//	SKIFF_INSECURE       "true" allows a network address without TLS; see [skiff.Options.Insecure]
//	SKIFF_MAX_KEY_SIZE, SKIFF_MAX_VALUE_SIZE, SKIFF_MAX_BATCH_SIZE        see [skiff.Limits]
//	SKIFF_MAX_READ_SET                                                    see [Config.Options]
//	SKIFF_TLS_CA, SKIFF_TLS_CERT, SKIFF_TLS_KEY, SKIFF_TLS_MEMBER_NAME    see [skiff.TLS]
//
// A size is a number of bytes, or has a unit, as in 32MiB; a tiny size without a unit causes a
// warning. A path is used literally; spaces around it, or a leading ~ or $, cause a warning. Quotes
// around it, a trailing comment, a new SKIFF_DIR with a leading ~ or $, and any other invalid value
// give an [*skiff.OptionError].
func ConfigFromEnv() (Config, error) {
	c := Config{
		Address: strings.TrimSpace(os.Getenv("SKIFF_ADDRESS")),
		Active:  ActiveOne,
		Local:   filepath.SplitList(os.Getenv("SKIFF_LOCAL")),
		Options: skiff.Options{
			Peers: address.Split(os.Getenv("SKIFF_PEERS")),
			Join:  address.Split(os.Getenv("SKIFF_JOIN")),
			Dir:   os.Getenv("SKIFF_DIR"),
			TLS:   tlsFromEnv(),
		},
	}
	if c.Address == "" {
		return Config{}, c.checkLocal("SKIFF_ADDRESS", "SKIFF_PEERS or SKIFF_JOIN")
	}

	const size = "a number of bytes, or a size such as 8MiB, up to 32MiB"
	if err := cmp.Or(
		readEnv("SKIFF_INSECURE", &c.Options.Insecure, parseBool, "true or false"),
		readEnv("SKIFF_ACTIVE", &c.Active, parseActive, "one or all"),
		readEnv("SKIFF_READS", &c.Reads, parseReads, "linearizable or lease"),
		readEnv("SKIFF_FAILOVER", &c.Failover, parseFailover,
			"a duration between one second and 100 years, such as 15s"),
		readEnv("SKIFF_MAX_KEY_SIZE", &c.Options.MaxKeySize, parseSize, size),
		readEnv("SKIFF_MAX_VALUE_SIZE", &c.Options.MaxValueSize, parseSize, size),
		readEnv("SKIFF_MAX_BATCH_SIZE", &c.Options.MaxBatchSize, parseSize, size),
		readEnv("SKIFF_MAX_READ_SET", &c.Options.MaxReadSet, parseSize, size),
	); err != nil {
		return Config{}, err
	}

	if err := checkExpanded(c.Options.Dir); err != nil {
		return Config{}, err
	}
	if err := checkPaths("SKIFF_LOCAL", c.Local...); err != nil {
		return Config{}, err
	}
	for _, name := range []string{"SKIFF_DIR", "SKIFF_SECRET_FILE", "SKIFF_TLS_CA", "SKIFF_TLS_CERT", "SKIFF_TLS_KEY"} {
		if err := checkPaths(name, os.Getenv(name)); err != nil {
			return Config{}, err
		}
	}

	warnIfTiny("SKIFF_MAX_KEY_SIZE", 64)
	warnIfTiny("SKIFF_MAX_VALUE_SIZE", 1000)
	warnIfTiny("SKIFF_MAX_BATCH_SIZE", 1000)
	warnIfTiny("SKIFF_MAX_READ_SET", 1000)
	return c, nil
}

// warnIfTiny warns if a size variable is a positive plain number below limit, since it was probably
// meant as KiB or MiB.
func warnIfTiny(name string, limit int) {
	if n, err := strconv.Atoi(strings.TrimSpace(os.Getenv(name))); err == nil && n > 0 && n < limit {
		slog.Warn(fmt.Sprintf("%s=%d means %[2]d bytes; add a unit: B, KiB or MiB", name, n))
	}
}

// checkExpanded refuses to create a directory named "~" or "$HOME", which no shell has expanded. One
// that exists may have data, so checkPaths only warns of it.
func checkExpanded(dir string) error {
	if strings.IndexAny(dir, "~$") != 0 || isDir(dir) {
		return nil
	}
	return &skiff.OptionError{Field: "SKIFF_DIR", Reason: fmt.Sprintf(
		"is %q, in which nothing has replaced the %c; set an absolute path", dir, dir[0])}
}

// checkPaths looks for what a shell would have removed or expanded in a variable's paths, but
// Docker's --env-file keeps. Quotes and comments are an error, and the rest causes a warning.
// Correcting such a path here would hide the data that an earlier run has put there.
func checkPaths(name string, paths ...string) error {
	for _, path := range paths {
		trimmed := strings.TrimSpace(path)
		absolute, _, _ := datadir.Meanings(path) // empty after an error, which the path's user reports
		absolute = secure.Redact(absolute)       // a variable may have a file's content instead of its name

		switch {
		case strings.IndexAny(trimmed, `"'`) == 0, strings.Contains(path, " #"), strings.Contains(path, "\t#"):
			return &skiff.OptionError{Field: name, Reason: fmt.Sprintf(
				"has quotes or a comment, as Docker's --env-file leaves them, so it means %q; "+
					"move any data from there, and correct the variable", absolute)}
		case path != trimmed, strings.IndexAny(path, "~$") == 0:
			slog.Warn(fmt.Sprintf("%s is used literally, with its spaces, ~ or $, so it means %q: "+
				"if that is wrong, move any data from there, and correct the variable", name, absolute))
		}
	}
	return nil
}

// withLimitVariables adds the environment variables of the size limits that err names, or those that
// answer a demand for TLS. It returns other errors unchanged.
func withLimitVariables(err error) error {
	if option, ok := errors.AsType[*skiff.OptionError](err); ok {
		if option.Field == "TLS" || option.Field == "TLS.SecretFile" {
			return fmt.Errorf("%w; the variables are SKIFF_SECRET_FILE and SKIFF_INSECURE=true", err)
		}
	}

	option, isOption := err.(*skiff.OptionError) //nolint:errorlint // it must keep its type
	if !isOption && !errors.Is(err, skiff.ErrTooLarge) {
		return err
	}

	var invalid []string
	if isOption {
		invalid = []string{option.Field}
		if option.Field == "MaxKeySize" || option.Field == "MaxValueSize" {
			invalid = append(invalid, "MaxBatchSize") // their upper bound
		}
	}

	var hint strings.Builder
	for _, limit := range []string{"Key_Size", "Value_Size", "Batch_Size", "Read_Set"} {
		name := "Max" + strings.ReplaceAll(limit, "_", "")
		if problem.Has(err, name) || slices.Contains(invalid, name) {
			hint.WriteString("; SKIFF_MAX_" + strings.ToUpper(limit) + " sets " + name)
		}
	}

	if isOption {
		return &skiff.OptionError{Field: option.Field, Reason: option.Reason + hint.String()}
	}
	return fmt.Errorf("%w%s", err, hint.String())
}

// tlsFromEnv returns nil if no TLS variable is set.
func tlsFromEnv() *skiff.TLS {
	security := skiff.TLS{
		SecretFile: os.Getenv("SKIFF_SECRET_FILE"),
		CAFile:     os.Getenv("SKIFF_TLS_CA"),
		CertFile:   os.Getenv("SKIFF_TLS_CERT"),
		KeyFile:    os.Getenv("SKIFF_TLS_KEY"),
		MemberName: os.Getenv("SKIFF_TLS_MEMBER_NAME"),
	}
	if security == (skiff.TLS{}) {
		return nil
	}
	return &security
}

// readEnv parses a variable into field, unless it is empty. valid describes the valid values.
func readEnv[T any](name string, field *T, parse func(string) (T, bool), valid string) error {
	text := strings.TrimSpace(os.Getenv(name))
	if text == "" {
		return nil
	}

	value, ok := parse(text)
	if !ok {
		return &skiff.OptionError{Field: name, Reason: fmt.Sprintf("is %q; set %s", text, valid)}
	}
	*field = value
	return nil
}

func parseBool(text string) (value, ok bool) {
	value, err := strconv.ParseBool(text)
	return value, err == nil
}

func parseActive(text string) (Active, bool) {
	a := Active(text)
	return a, a == ActiveOne || a == ActiveAll
}

func parseReads(text string) (skiff.Consistency, bool) {
	if text == skiff.LeaseReads.String() {
		return skiff.LeaseReads, true
	}
	return skiff.LinearizableReads, text == skiff.LinearizableReads.String()
}

func parseFailover(text string) (time.Duration, bool) {
	d, err := duration.Parse(text)
	return d, err == nil && validFailover(d)
}

func parseSize(text string) (int, bool) {
	n, err := bytesize.Parse(text)
	return int(n), err == nil && n >= 0 && n <= math.MaxInt32
}
