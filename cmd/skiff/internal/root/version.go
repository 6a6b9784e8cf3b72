package root

import (
	"cmp"
	_ "embed"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func newVersionCmd(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version and the commit",
		Long: `Print the version, and the commit that the binary was built from: a hash or a
release tag.

The commit is known for builds from a clone, a released version or a "git
archive"; for "go run", add -buildvcs=true. It is unknown in a linked git
worktree, in a plain copy of the files, and with -buildvcs=false (see "go env
GOFLAGS"). To set it in those cases:

  ` + buildWithCommit,
		Example: `  skiff version -o json`,
		Args:    cobra.NoArgs,
		RunE: cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
			platform := runtime.GOOS + "/" + runtime.GOARCH
			commit := buildCommit()
			if format != "table" {
				return cli.PrintJSON(e.Stdout, struct {
					Version  string `json:"version"`
					Go       string `json:"go"`
					Platform string `json:"platform"`
					Commit   string `json:"commit"` // empty if unknown
				}{skiff.Version, runtime.Version(), platform, commit})
			}

			if commit == "" {
				fmt.Fprintf(e.Stderr, "this build does not have its commit; to name it: %s\n", buildWithCommit)
			}
			_, err := fmt.Fprintf(e.Stdout, "skiff %s %s %s commit %s\n",
				skiff.Version, runtime.Version(), platform, cmp.Or(commit, "unknown"))
			return err
		}),
	}
}

// buildWithCommit is the build command to use where Go cannot determine the commit.
const buildWithCommit = `go build -ldflags "-X main.commit=$(git rev-parse --short=12 HEAD)" ./cmd/skiff`

// linkedCommit is the value of main.commit; see buildWithCommit.
var linkedCommit string

// archiveCommitFile is the content of commit.txt. "git archive" replaces the placeholder in that
// file with the commit; see .gitattributes.
//
//go:embed commit.txt
var archiveCommitFile string

// buildCommit returns the commit that the binary was built from, or "" if it is unknown. It tries
// the linker flag, then Go's build information, then the file that "git archive" fills in.
func buildCommit() string {
	built := ""
	if info, ok := debug.ReadBuildInfo(); ok {
		built = commitOf(info)
	}
	return cmp.Or(linkedCommit, built, archivedCommit(archiveCommitFile))
}

// archivedCommit returns the commit in the content of commit.txt, or "" if it still contains the
// placeholder.
func archivedCommit(text string) string {
	if strings.HasPrefix(text, "$") || len(text) < 12 {
		return ""
	}
	return text[:12] // the length that Go uses
}

// pseudoVersion matches the version that Go assigns to an untagged commit. A build with uncommitted
// changes appends "+dirty".
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12}(\+dirty)?)$`)

// commitOf returns the commit of the Skiff module, which is either the main module or a dependency.
func commitOf(info *debug.BuildInfo) string {
	version := ""
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path != "github.com/skiffdb/skiff" {
			continue
		}
		if m.Replace != nil {
			m = m.Replace
		}
		version = m.Version
	}

	if hash := pseudoVersion.FindStringSubmatch(version); hash != nil {
		return hash[1]
	}
	if version == "(devel)" {
		return ""
	}
	return version // a tag
}
