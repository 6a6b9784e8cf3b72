package node

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// eventBuffer is the number of events buffered for a slow reader. Further events are dropped.
const eventBuffer = 1024

// printEvents prints the events of a node as JSON lines until the node stops. It reports on
// standard error how many events the subscription has dropped because its buffer was full.
func printEvents(e *cli.Env, events *skiff.Subscription) {
	var reported uint64 // dropped events that were already reported
	for event := range events.C {
		if err := PrintEvent(e.Stdout, event); err != nil {
			fmt.Fprintf(e.Stderr, "skiff: events: %v\n", err)
			events.Close()
			return
		}
		if total := events.Missed(); total > reported {
			fmt.Fprintf(e.Stderr, "skiff: events: %d missed\n", total-reported)
			reported = total
		}
	}
}

// PrintEvent prints an event as one line of JSON, with its kind in the field "Event".
func PrintEvent(w io.Writer, event skiff.Event) error {
	// Convert the event to a map, so that fields can be added and replaced.
	text, err := json.Marshal(event)
	if err != nil {
		return err
	}
	fields := map[string]any{}
	if err := json.Unmarshal(text, &fields); err != nil {
		return err
	}
	fields["Event"] = event.Kind()
	switch event := event.(type) { // errors have no JSON encoding
	case skiff.Warning:
		fields["Err"] = event.Err.Error()
	case skiff.PeerFailed:
		fields["Err"] = event.Err.Error()
	case skiff.Damaged:
		fields["Err"] = event.Err.Error()
	}
	return cli.PrintJSON(w, fields)
}
