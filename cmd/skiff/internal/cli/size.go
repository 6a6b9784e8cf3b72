package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/internal/base/bytesize"
)

// sizeFlags lists the flags that take bytes, or bytes per second. A positive plain number below the
// given size is refused, since it was probably meant as MiB.
var sizeFlags = map[string]int64{
	"block-cache": 64 << 10, "disk-reserve": 64 << 10,
	"snapshot-bytes": 4 << 10, "trailing-bytes": 4 << 10,
	"rate": 1000, "transfer-rate": 1000, "max-bytes": 1000,
	"max-key-size": 0, "max-value-size": 1000, "max-batch-size": 1000, "max-read-set": 1000,
	"batch-bytes": 0, "client-memory": 0, "max-event": 0, "max-line": 0, "value-size": 0,
}

// AcceptUnits makes all size flags of a command and its subcommands accept units, as in 64MiB.
func AcceptUnits(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		_, isSize := sizeFlags[f.Name]
		if _, wrapped := f.Value.(withUnits); isSize && !wrapped {
			f.Value = withUnits{f.Value, f.Name}
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AcceptUnits(sub)
	}
}

// withUnits wraps the value of an integer flag so that it accepts units.
type withUnits struct {
	pflag.Value
	name string
}

func (v withUnits) Set(text string) error {
	bytes, err := strconv.ParseInt(text, 0, 64) // pflag's syntax for plain numbers
	if err != nil {
		if bytes, err = bytesize.Parse(text); err != nil {
			return err
		}
	} else if bytes > 0 && bytes < sizeFlags[v.name] {
		return fmt.Errorf("that is only %d bytes; add a unit, as in %[1]dMiB or %[1]dB", bytes)
	}
	if v.Type() == "int" && int64(int(bytes)) != bytes { // pflag would truncate it to 32 bits
		return bytesize.ErrRange
	}
	return v.Value.Set(strconv.FormatInt(bytes, 10))
}
