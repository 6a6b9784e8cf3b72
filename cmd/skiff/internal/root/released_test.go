package root_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cluster"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/cmd/skiff/internal/data"
	"github.com/skiffdb/skiff/cmd/skiff/internal/node"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/cmd/skiff/internal/sites"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// Scripts written for a released version still work: testdata/released.txt lists all names that
// scripts can use, and each name must keep its meaning.
func TestScriptsOfReleasedVersions(t *testing.T) {
	t.Parallel()
	golden.Released(t, "testdata/released.txt", slices.Concat(
		offeredCommands(), offeredSettings(t), offeredExitCodes(), offeredPaths(t), offeredFields(t)))
}

// commands returns all commands by path, including the commands of the demo's shell.
func commands() map[string]*cobra.Command {
	all := map[string]*cobra.Command{}
	var add func(*cobra.Command)
	add = func(cmd *cobra.Command) {
		all[cmd.CommandPath()] = cmd
		for _, c := range cmd.Commands() {
			add(c)
		}
	}
	add(root.NewDemoRootCmd())
	add(root.NewRootCmd(cli.ProcessEnv()))
	return all
}

// offeredCommands returns the names of commands and flags, their aliases, the numbers of arguments, and
// the defaults and fixed values of flags.
func offeredCommands() (lines []string) {
	for path, cmd := range commands() {
		lines = append(lines, "command "+path)
		for _, alias := range cmd.Aliases {
			lines = append(lines, fmt.Sprintf("command %s, also %s", path, alias))
		}
		for n := range 4 {
			if cmd.Runnable() && cmd.ValidateArgs(slices.Repeat([]string{"a"}, n)) == nil {
				lines = append(lines, fmt.Sprintf("command %s, %d arguments", path, n))
			}
		}

		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			name := fmt.Sprintf("flag %s --%s", path, f.Name)
			if f.Shorthand != "" {
				lines = append(lines, fmt.Sprintf("%s, also -%s", name, f.Shorthand))
			}

			kind := f.Value.Type()
			if c, ok := f.Value.(*cli.Choice); ok {
				kind = "word"
				for _, word := range c.Words {
					lines = append(lines, fmt.Sprintf("%s %s", name, word))
				}
			}
			if f.Name == "commit" {
				kind = "stringSlice" // commitWords splits its values
			}

			value := f.DefValue
			if kind == "stringSlice" {
				value = "[" + strings.Trim(value, "[]") + "]" // pflag's format for a list
			}
			lines = append(lines, fmt.Sprintf("%s: %s, default %q", name, kind, value))
		})
	}
	return lines
}

// offeredSettings returns the names of environment variables and of the keys in the config file.
func offeredSettings(t *testing.T) (lines []string) {
	getenv := func(name string) string {
		lines = append(lines, "variable "+name)
		return ""
	}
	for _, cmd := range commands() {
		cmd.InheritedFlags() // merges them into the command's flags
		require.NoError(t, root.ApplySettings(cmd, getenv))
	}
	if _, err := cli.NewClient(&cli.Env{Getenv: getenv}, &cobra.Command{}, cli.RequestTimeout).
		CompleteOptions(skiff.DialOptions{}); err != nil {
		t.Fatal(err)
	}
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	var stats []skiff.Stats
	clitest.Unmarshal(t, c.OK(t, "stats", "-o", "json"), &stats)
	lines = append(lines, strings.TrimSpace(c.OK(t, "watch", "--after", stats[0].ClusterID+":0", "--limit", "1",
		"--exec", `echo "${SKIFF_CURSOR+variable SKIFF_CURSOR of --exec}"`)))
	return append(lines, fields(t, "setting", jsonOf(t, filled(root.Config{})))...)
}

// offeredExitCodes returns the exit code and kind of each distinct class of error.
func offeredExitCodes() (lines []string) {
	for cause, err := range map[string]error{
		"success":                 nil,
		"any other error":         errors.New("disk full"),
		"wrong usage":             cli.Usagef("wrong"),
		"skiff.OptionError":       &skiff.OptionError{},
		"skiff.ErrCursor":         skiff.ErrCursor,
		"skiff.ErrUnknownOutcome": skiff.ErrUnknownOutcome,
		"skiff.ErrNotEverywhere":  skiff.ErrNotEverywhere,
		"leveldb.ErrNotFound":     leveldb.ErrNotFound,
		"skiff.ErrNotMember":      skiff.ErrNotMember,
		"a role without rights":   cli.ErrNoSuchPermission,
		"link.ErrNoPartner":       link.ErrNoPartner,
		"mirror.ErrNoMirror":      mirror.ErrNoMirror,
		"skiff.ErrLeaseEnded":     skiff.ErrLeaseEnded,
		"skiff.ErrDenied":         skiff.ErrDenied,
		"skiff.ErrConflict":       skiff.ErrConflict,
		"skiff.ErrNoLeader":       skiff.ErrNoLeader,
		"skiff.ErrQuorum":         skiff.ErrQuorum,
		"an unhealthy cluster":    cli.ErrUnhealthy,
		"skiff.ErrUnreachable":    skiff.ErrUnreachable,
		"skiff.ErrPeerRefused":    skiff.ErrPeerRefused,
	} {
		o := cli.OutcomeOf(err)
		lines = append(lines, fmt.Sprintf("exit code %d, kind %s: %s", o.Code, o.Kind, cause))
	}
	return lines
}

// offeredPaths returns the paths that "skiff serve --http" serves.
func offeredPaths(t *testing.T) (lines []string) {
	node, err := skiff.New("/ip4/127.0.0.1/tcp/9490", skiff.Options{InMemory: true})
	require.NoError(t, err)
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	served := daemon.AddHTTPFlags(flags)
	require.NoError(t, flags.Parse([]string{"--pprof"}))
	handler := served.Handler(node)
	for _, path := range []string{"/metrics", "/healthz", "/readyz", "/debug/pprof/"} {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != http.StatusNotFound {
			lines = append(lines, "http "+path)
		}
	}
	return lines
}

// offeredFields returns the fields that commands print with --output json or jsonl.
func offeredFields(t *testing.T) (lines []string) {
	all := printed(t)
	for path, cmd := range commands() {
		if all[path] == nil && cmd.Runnable() && !cmd.HasSubCommands() && !slices.Contains(silent, cmd.Name()) {
			t.Errorf("add what %q prints with --output json to printed, or its name to silent", path)
		}
	}
	for path, values := range all {
		for _, v := range values {
			lines = append(lines, fields(t, "json "+path, jsonOf(t, v))...)
		}
	}
	return lines
}

// silent lists the commands that print no JSON.
var silent = strings.Fields(`
	put compact batch load flush keep-previous join leave transfer weaken wait set clear grant revoke remove check token
	secret ca node client demo lock add plan pause resume sync renew promote use on expect fails kill restart shell quit
	partition heal`)

// printed maps each command to samples of its JSON output: either values with all fields set, or
// JSON text.
func printed(t *testing.T) map[string][]any {
	text := func(print func(w *bytes.Buffer) error) json.RawMessage {
		var out bytes.Buffer
		require.NoError(t, print(&out))
		return out.Bytes()
	}
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	output := func(args ...string) any { return json.RawMessage(c.OK(t, append(args, "-o", "json")...)) }

	saved := filepath.Join(t.TempDir(), "backup")
	c.OK(t, "backup", saved)
	c.OK(t, "put", "mistake", "v")
	var commits []struct{ Version uint64 }
	clitest.Unmarshal(t, c.OK(t, "undo", saved, "-o", "json"), &commits)

	binary := []byte{0xff}
	shown := []any{
		json.RawMessage(records.AppendJSON(nil, records.Record{
			Key:       []byte("k"),
			Value:     []byte("v"),
			Versioned: true,
			Version:   1,
			Written:   time.Unix(1, 0),
		})),
		json.RawMessage(records.AppendJSON(nil, records.Record{Key: binary, Value: binary})),
	}
	dump := strings.Split(strings.TrimSpace(c.OK(t, "dump")), "\n")
	damaged := errors.New("damaged")
	failure := func(err error) any { return text(func(w *bytes.Buffer) error { cli.Report(w, err, true); return nil }) }
	change := skiff.Change{Key: []byte("k"), Value: []byte("v"), Previous: []byte("u"), Version: 1}
	commit := skiff.Commit{
		Version: 1,
		Cursor:  "c",
		Time:    time.Unix(1, 0),
		Copy:    true,
		Stale:   true,
		Changes: []skiff.Change{change, {Key: binary, Deleted: true}},
	}
	var events []any
	for _, event := range []skiff.Event{
		skiff.Started{}, skiff.Stopped{}, skiff.Warning{Err: damaged}, skiff.StateChanged{},
		skiff.Leading{}, skiff.NewLeader{}, skiff.Ready{},
		skiff.NotReady{}, skiff.Weakened{}, skiff.Removed{}, skiff.LevelRaised{},
		skiff.Connected{}, skiff.Disconnected{}, skiff.Reconnecting{},
		skiff.PeerFailed{Err: damaged}, skiff.RPCLatency{}, skiff.Joined{}, skiff.Left{}, skiff.Promoted{}, skiff.Demoted{}, skiff.Placed{},
		skiff.Readmitted{}, skiff.SnapshotTaken{}, skiff.TransferProgress{}, skiff.SnapshotReceived{}, skiff.SlowRequest{},
	} {
		events = append(events, text(func(w *bytes.Buffer) error { return node.PrintEvent(w, event) }))
	}
	return map[string][]any{
		"an error": {
			failure(&skiff.Error{Kind: skiff.ErrUnknownOutcome, Token: "T1"}),
			failure(&skiff.Error{Kind: skiff.ErrNotApplied}),
		},
		"skiff access list":    {filled(cluster.RoleRow{})},
		"skiff append":         shown,
		"skiff backup":         {filled(skiff.BackupReport{})},
		"skiff bench":          {filled(cluster.BenchRow{})},
		"skiff cas":            {output("cas", "k", "v", "w")},
		"skiff check":          {filled(skiff.CheckReport{})},
		"skiff checksum":       {filled(cluster.ChecksumRow{})},
		"skiff del":            {output("del", "--prefix", "k", "--dry-run")},
		"skiff undo":           {output("undo", saved), output("undo", saved, "--dry-run", "--from", fmt.Sprint(commits[0].Version))},
		"skiff dump":           append(shown, json.RawMessage(dump[0]), json.RawMessage(dump[len(dump)-1])),
		"skiff get":            shown,
		"skiff has":            {output("has", "k")},
		"skiff leader":         {output("leader")},
		"skiff link conflicts": {filled(sites.LostRow{})},
		"skiff link refused":   {filled(sites.RefusedRow{})},
		"skiff link status":    {filled(sites.LinkRow{})},
		"skiff mirror status":  {filled(sites.MirrorRow{})},
		"skiff mirror verify": {text(func(w *bytes.Buffer) error {
			return sites.PrintMirrorReport(&cli.Env{Stdout: w}, "json", &mirror.Report{Examples: [][]byte{{'k'}}})
		})},
		"skiff nodes":          {filled(root.NodeRow{})},
		"skiff lease list":     {filled(skiff.LeaseStatus{})},
		"skiff outbox dump":    shown[:1],
		"skiff outbox put":     shown[:1],
		"skiff outbox serve":   {filled(sites.OutboxState{}), filled(sites.PostError{})},
		"skiff outbox status":  {filled(sites.OutboxRow{}), filled(sites.OutboxState{})},
		"skiff peers":          {filled(skiff.MemberStatus{}), filled(skiff.Verdict{})},
		"skiff placement plan": {filled(skiff.PlacementPlan{})},
		"skiff placement show": {filled(skiff.Placement{})},
		"skiff recover":        {filled(skiff.RecoverReport{})},
		"skiff relocate":       {filled(skiff.RelocateReport{})},
		"skiff resolve":        {filled(data.Resolution{})},
		"skiff restore":        {filled(backup.RestoreReport{})},
		"skiff scan":           append(shown, output("scan", "--count")),
		"skiff sizes":          {output("sizes")},
		"skiff serve":          events,
		"skiff stats":          {filled(cluster.StatsRow{})},
		"skiff top":            {filled(cluster.TopRow{})},
		"skiff txn":            {output("txn", "put k v")},
		"skiff version":        {output("version")},
		"skiff watch":          {json.RawMessage(records.AppendCommit(nil, commit))},
	}
}

func jsonOf(t *testing.T, v any) []byte {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatalf("%T: %v", v, err)
	}
	return text
}

// fields returns the path and the type of each value in a JSON text.
func fields(t *testing.T, path string, text []byte) (lines []string) {
	t.Helper()
	var content any
	if err := json.Unmarshal(text, &content); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	var add func(string, any)
	add = func(path string, v any) {
		switch v := v.(type) {
		case map[string]any:
			for name, field := range v {
				add(path+" "+name, field)
			}
		case []any:
			for _, element := range v {
				add(path+" []", element)
			}
		default:
			lines = append(lines, fmt.Sprintf("%s: %T", path, v))
		}
	}
	add(path, content)
	return lines
}

// filled returns v with a value in each field, so that JSON omits none.
func filled[T any](v T) T {
	fill(reflect.ValueOf(&v).Elem())
	return v
}

func fill(v reflect.Value) {
	if v.Type() == reflect.TypeFor[time.Time]() {
		v.Set(reflect.ValueOf(time.Unix(1, 0)))
		return
	}
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Array:
		fill(v.Index(0))
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(v.Field(i))
			}
		}
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Interface, reflect.Func, reflect.Chan:
		panic("no value for a " + v.Type().String())
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}
