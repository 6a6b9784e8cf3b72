package root

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// These names are exported for the tests that run commands, which are in an external test package.

type (
	Config  = cli.Config
	NodeRow = nodeRow
)

const (
	ExitCodesHelp = exitCodesHelp
	JSONHelp      = jsonHelp
	SettingsHelp  = settingsHelp
)

var (
	ApplySettings = cli.ApplySettings
	NewRootCmd    = newRootCmd
)

// NewDemoRootCmd returns the commands of the demo's shell.
func NewDemoRootCmd() *cobra.Command { return (&shell{inner: cli.ProcessEnv()}).newRootCmd() }

// StartDemo starts the nodes of a demo with its data in dir.
func StartDemo(ctx context.Context, dir string) (stop func() error, err error) {
	cluster, err := StartDemoCluster(ctx, dir, nil)
	if err != nil {
		return nil, err
	}
	return cluster.Stop, nil
}
