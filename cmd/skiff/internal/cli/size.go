package cli

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// sizeFlags lists the flags that take bytes, or bytes per second. A positive plain number below the
// given size gets a warning, since it was probably meant as MiB.
var sizeFlags = map[string]int64{
	"block-cache": 64 << 10, "disk-reserve": 64 << 10,
	"snapshot-bytes": 4 << 10, "trailing-bytes": 4 << 10,
	"rate": 1000, "transfer-rate": 1000, "install-rate": 1000, "max-bytes": 1000,
	"batch-bytes": 0, "client-memory": 0, "max-event": 0, "max-line": 0, "value-size": 0,
}

// AcceptUnits makes all size flags of a command and its subcommands accept units, as in 64MiB.
func AcceptUnits(e *Env, cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		_, isSize := sizeFlags[f.Name]
		if _, wrapped := f.Value.(withUnits); isSize && !wrapped {
			f.Value = withUnits{f.Value, f.Name, e}
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AcceptUnits(e, sub)
	}
}

// withUnits wraps the value of an integer flag so that it accepts units.
type withUnits struct {
	pflag.Value
	name string
	e    *Env
}

func (v withUnits) Set(text string) error {
	bytes, err := strconv.ParseInt(text, 0, 64) // pflag's syntax for plain numbers
	if err != nil {
		if bytes, err = parseSize(text); err != nil {
			return err
		}
	} else if bytes > 0 && bytes < sizeFlags[v.name] {
		fmt.Fprintf(v.e.Stderr, "warning: --%s %s means %d bytes; add a unit, as in %[3]dMiB or %[3]dB\n", v.name, text, bytes)
	}
	if v.Type() == "int" && int64(int(bytes)) != bytes { // pflag would truncate it to 32 bits
		return errSizeRange
	}
	return v.Value.Set(strconv.FormatInt(bytes, 10))
}

var (
	errSizeSyntax = errors.New("want a number of bytes, or a size such as 512KiB, 64MiB or 1GiB")
	errSizeRange  = errors.New("the size is out of range")

	sizeWithUnit = regexp.MustCompile(`^(-?\d+(?:\.\d+)?) ?([a-z]*)$`)

	// sizeUnits are those of GNU coreutils, and the binary ones of Kubernetes.
	sizeUnits = map[string]int64{
		"b": 1,
		"k": 1 << 10, "ki": 1 << 10, "kib": 1 << 10, "kb": 1e3,
		"m": 1 << 20, "mi": 1 << 20, "mib": 1 << 20, "mb": 1e6,
		"g": 1 << 30, "gi": 1 << 30, "gib": 1 << 30, "gb": 1e9,
		"t": 1 << 40, "ti": 1 << 40, "tib": 1 << 40, "tb": 1e12,
	}
)

// parseSize parses a decimal number with a unit, and drops a fraction of a byte.
func parseSize(text string) (int64, error) {
	match := sizeWithUnit.FindStringSubmatch(strings.ToLower(text))
	if match == nil || sizeUnits[match[2]] == 0 {
		return 0, errSizeSyntax
	}
	size, ok := new(big.Rat).SetString(match[1])
	if !ok {
		return 0, errSizeSyntax
	}
	size.Mul(size, big.NewRat(sizeUnits[match[2]], 1))
	bytes := new(big.Int).Quo(size.Num(), size.Denom())
	if !bytes.IsInt64() || bytes.Sign() != size.Sign() { // 0 would select the flag's default
		return 0, errSizeRange
	}
	return bytes.Int64(), nil
}
