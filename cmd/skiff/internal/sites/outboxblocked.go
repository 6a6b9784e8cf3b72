package sites

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/outbox"
)

// addDeliveryFlags adds the flags that unblock the delivery.
func (o *outboxDir) addDeliveryFlags() {
	o.flags.StringVar(&o.options.Accept, "accept", "",
		"deliver to the cluster with this `ID` from now on, instead of the outbox's own")
	o.flags.StringArrayVar(&o.skip, "skip", nil,
		"delete the event with this `key` if the cluster rejects it (repeatable)")
}

// withWayOut adds to the error of a stalled delivery how to get past a rejected or unreadable event.
func withWayOut(err error) error {
	switch {
	case errors.Is(err, skiff.ErrCorrupt):
		return fmt.Errorf("%w\n'skiff outbox dump' prints the intact events for 'skiff load'", err)
	case errors.Is(err, skiff.ErrRejected) && !errors.Is(err, skiff.ErrDenied):
		return fmt.Errorf("%w\n'skiff outbox dump' saves the pending events, and --skip KEY deletes a rejected one", err)
	}
	return err
}

// lostEvents returns an error if the delivery has passed lost events since the command's first Open.
func (o *outboxDir) lostEvents(box *outbox.Outbox) error {
	if n := box.Status().Lost - o.first.Lost; n > 0 {
		return fmt.Errorf("%w: events of %s are lost: %d; they were unreadable, "+
			"or the cluster was recovered or rolled back after their delivery", skiff.ErrCorrupt, o.dir, n)
	}
	return nil
}

// warnOfDamage names the copy of a damaged file.
func (o *outboxDir) warnOfDamage(s outbox.Status) {
	if s.Damaged != "" {
		cli.Warn(o.env, o.cmd, "a file of the outbox was damaged, so events may be lost; the intact ones are delivered. "+
			"Delete its copy when you no longer need it: %s", s.Damaged)
	}
}

func newOutboxDumpCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dump --dir DIR",
		Short: "Print the pending events for 'skiff load'",
		Long: `Print the pending events of an outbox as JSON lines, which 'skiff load' imports.
The command changes nothing, and needs no connection. Stop 'skiff outbox serve'
first.

If the outbox is damaged, the command prints the intact events, and then fails.
Some of those may be delivered already, under the same keys.`,
		Example: `  skiff outbox dump --dir events >pending.jsonl`,
		Args:    cobra.NoArgs,
	}

	dir := cmd.Flags().String("dir", "", "outbox `directory`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkOutboxDir(*dir, false /* create */); err != nil {
			return err
		}

		out := cli.NewRecordWriter(e.Stdout, "jsonl")
		err := outbox.Dump(*dir, func(key, event []byte) error {
			if err := cmd.Context().Err(); err != nil {
				return err
			}
			return out.Write(records.Record{Key: key, Value: event})
		})
		return errors.Join(err, out.Close())
	}
	return cmd
}
