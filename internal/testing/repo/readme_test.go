package repo_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// blocksOf returns a page's code blocks in one language. It fails the test for a block that is
// indented or in an unknown language, because all blocks in README.md and docs, except text, must
// be compiled or run.
func blocksOf(t *testing.T, page, language string) []string {
	t.Helper()
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	if regexp.MustCompile("(?m)^[ \t]+```").Match(text) {
		t.Errorf("%s has an indented block, which no test compiles or runs", page)
	}

	var blocks []string
	for _, m := range regexp.MustCompile("(?sm)^```([a-z]*)\n(.*?)^```").FindAllSubmatch(text, -1) {
		switch string(m[1]) {
		case language:
			blocks = append(blocks, string(m[2]))
		case "go", "sh", "text":
		case "yaml": // see TestRelabelingOfManual in test/monitoring
		default:
			t.Errorf("%s has a block in %q, which no test compiles or runs", page, m[1])
		}
	}
	return blocks
}

// pages returns README.md and all pages below docs.
func pages(t *testing.T) []string {
	t.Helper()
	list := []string{"README.md"}
	for _, pattern := range []string{"docs/*.md", "docs/internals/*.md"} {
		docs, err := filepath.Glob(pattern)
		require.NoError(t, err)
		list = append(list, docs...)
	}
	return list
}

// fragments is the preamble of the program that compiles the code blocks that are not complete
// programs.
const fragments = `package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/bulk"
	replicated "github.com/skiffdb/skiff/leveldb"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

var (
	_ = errors.Is
	_ = fmt.Println
	_ = log.Println
	_ = os.Stat
	_ = time.Now
	_ = leveldb.ErrNotFound
	_ = util.BytesPrefix
	_ = skiff.New
	_ = skifftest.New
	_ = testing.Short
)

func main() {}

func use(...any) {}

func check(error) {} // as in the README's program
`

func TestReadmeGo(t *testing.T) {
	enterRepository(t)
	buildsPrograms(t)

	var blocks []string
	for _, page := range pages(t) {
		for _, block := range blocksOf(t, page, "go") {
			if page == "docs/leveldb.md" {
				block = strings.ReplaceAll(block, "leveldb.", "replicated.") // the other pages use goleveldb's package
			}
			blocks = append(blocks, block)
		}
	}
	if len(blocks) == 0 {
		t.Fatal("README has no Go blocks")
	}

	topLevel := regexp.MustCompile("(?m)^(func|type) ")
	program, first := fragments, firstProgram(t)
	for i, block := range blocks {
		if !strings.HasPrefix(block, "package main") {
			if !topLevel.MatchString(block) {
				block = fragment(i, block)
			}
			program += "\n" + block
			continue
		}

		if strings.Contains(block, "web.Serve(") {
			continue // see TestEmbeddingProgram
		}
		if block != first { // see TestFirstProgramOfReadme
			wantHello(t, block)
		}
	}

	goCommand(t, program, "build", "-o", os.DevNull)
}

// Unlike the other tests that build programs, this one also runs in a plain "go test".
func TestFirstProgramOfReadme(t *testing.T) {
	if testmode.Race {
		t.Skip("without the race detector it is the same test")
	}
	enterRepository(t)
	wantHello(t, firstProgram(t))
}

// firstProgram returns the first complete program in README.md.
func firstProgram(t *testing.T) string {
	t.Helper()
	blocks := blocksOf(t, "README.md", "go")
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.HasPrefix(block, "package main") })
	if i < 0 {
		t.Fatal("README has no complete program")
	}
	return blocks[i]
}

// wantHello builds a program of the manual, and runs it on free ports.
func wantHello(t *testing.T, block string) {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "program")
	for n, a := range clustertest.FreeAddresses(t, 3) {
		block = strings.ReplaceAll(block, fmt.Sprintf("127.0.0.1:949%d", n), hostPort(a))
	}
	goCommand(t, block, "build", "-ldflags=-w", "-o", binary) // debug information is slow to link

	run := exec.CommandContext(t.Context(), binary)
	run.Dir = t.TempDir()
	run.Stderr = os.Stderr
	if out, err := run.Output(); err != nil || string(out) != "hello <nil>\n" {
		t.Fatalf("the program returned %v, want success and the output 'hello <nil>':\n%s", err, out)
	}
}

func fragment(i int, block string) string {
	end := "return nil"
	if strings.Contains(block, "value, err :=") {
		end = "use(value)\nreturn err"
	}
	return fmt.Sprintf("\nfunc block%d(ctx context.Context, node *skiff.Node, db *skiff.DB) error {\n%s\n%s\n}\n", i, block, end)
}

// buildsPrograms skips a test that builds programs, except in full mode. It also skips it under the
// race detector, because the programs are built without it.
func buildsPrograms(t *testing.T) {
	t.Helper()
	if testmode.Race {
		t.Skip("without the race detector it is the same test")
	}
	testmode.OnlyFull(t)
}

// goCommand runs the go command on a program as if it were a package of this module.
func goCommand(t *testing.T, program string, args ...string) {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "main.go")
	require.NoError(t, os.WriteFile(file, []byte(program), 0o600))
	here, err := os.Getwd()
	require.NoError(t, err)
	overlay, err := json.Marshal(map[string]map[string]string{
		"Replace": {filepath.Join(here, "internal/readme/main.go"): file},
	})
	require.NoError(t, err)
	overlayFile := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlayFile, overlay, 0o600))
	args = append([]string{args[0], "-overlay", overlayFile}, args[1:]...)
	out, err := exec.CommandContext(t.Context(), "go", append(args, "./internal/readme")...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v\n%s\n%s", args, err, out, program)
	}
}

// hostPort returns an address in the format of the README.
func hostPort(a string) string { return strings.NewReplacer("/ip4/", "", "/tcp/", ":").Replace(a) }

// shellScript is the preamble for the shell blocks. "await N WORD" waits until N more log lines
// start with WORD, such as "ready".
const shellScript = `set -e
mkfifo log
exec 3<>log
trap 'nodes=$(jobs -p); kill $nodes || true; wait $nodes' EXIT
await() {
	n=0
	while [ $n -lt $1 ]; do
		read -r line <&3
		case $line in "$2 "*) n=$((n + 1)) ;; esac
	done
}
`

// TestReadmeShell runs the shell blocks of README.md and docs. The README's first two blocks are
// special: the demo runs separately with scripted input, and go test is already running.
func TestReadmeShell(t *testing.T) {
	enterRepository(t)
	buildsPrograms(t)
	testmode.OnlyDeep(t)
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("the README's shell blocks need bash, which is not here")
	}

	blocks, members, backup := blocksOf(t, "README.md", "sh"), blocksOf(t, "docs/membership.md", "sh"), blocksOf(t, "docs/backup.md", "sh")
	if len(blocks) != 4 || blocks[0] != "go run ./cmd/skiff demo\n" || blocks[1] != "go test ./...\n" {
		t.Fatalf("want 4 shell blocks in README: the demo, the tests, the start of a cluster, and its use; got %q",
			blocks)
	}
	for _, page := range pages(t)[1:] {
		run := []string{
			"docs/cli.md", "docs/tls.md", "docs/membership.md", "docs/backup.md",
			"docs/operations.md", "docs/security.md", "docs/watch.md", "docs/mirror.md", "docs/link.md",
			"docs/placement.md", "docs/data.md", "docs/groups.md", "docs/discovery.md",
			"docs/leveldb.md", "docs/outbox.md", "docs/leases.md", "docs/http.md",
		}
		if !slices.Contains(run, page) && len(blocksOf(t, page, "sh")) > 0 {
			t.Errorf("nothing runs the shell blocks of %s", page)
		}
	}

	demo := exec.CommandContext(t.Context(), "go", "run", "./cmd/skiff", "demo")
	demo.Stdin = strings.NewReader("put k v\nget k\n")
	if out, err := demo.Output(); err != nil || string(out) != "v\n" {
		t.Errorf("demo: got %q, %v, want the line 'v'", out, err)
	}

	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir,
		"./cmd/skiff", "./examples/grow").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	serve := strings.TrimPrefix(blocks[2], "go install ./cmd/skiff\n")
	serve = strings.NewReplacer(" &\n", " 2>>log &\n", ":9489", ":9493").Replace(serve) + "await 3 ready\n"
	t.Run("the README's cluster stops cleanly", func(t *testing.T) {
		const printRestOfLog = "wait\necho end >&3\nsed '/^end$/q' <&3\n"
		out := string(runReadme(t, dir, serve+blocks[3]+printRestOfLog))
		if strings.Count(out, "\nremoved ") != 2 || strings.Contains(out, "leadership transfer failed") {
			t.Errorf("want two removed nodes, and no failed transfer:\n%s", out)
		}
	})

	t.Run("a small cluster", func(t *testing.T) {
		use, _, _ := strings.Cut(blocks[3], "skiff leave") // the other pages need three members
		others := slices.Concat(
			blocksOf(t, "docs/cli.md", "sh"),
			blocksOf(t, "docs/operations.md", "sh"),
			blocksOf(t, "docs/watch.md", "sh"),
		)

		out := runReadme(t, dir, serve+"curl -sf 127.0.0.1:9493\n"+use+strings.Join(others, ""))
		for _, want := range []string{"<html", `"value":"Ada"`, `"value":"Grace"`, "voter", "FEATURE LEVEL"} {
			if !bytes.Contains(out, []byte(want)) {
				t.Errorf("%q is not in the output:\n%s", want, out)
			}
		}
	})

	secure := blocksOf(t, "docs/tls.md", "sh")
	t.Run("a cluster with a secret", func(t *testing.T) {
		const denied = "skiff get price/1 --token-file token || echo \"exit code $?\"\n"
		const rotate = `skiff secret >> cluster.secret
skiff access token app --secret-file cluster.secret > new-token
sed -i 1d cluster.secret
while skiff get order/1 --token-file token >/dev/null; do sleep 0.2; done
skiff get order/1 --token-file new-token
`
		script := onThreeMachines(t, secure[0], secure[1], secure[2]+denied+secure[3]+secure[4]+rotate)
		want := regexp.MustCompile(`^new\s*exit code 9\nsecret-ca.pem\n(prometheus.*\n){2}secret-ca.pem\nbrowser-ca.pem\nnew\s*$`)
		if out := runReadme(t, dir, script); !want.Match(out) {
			t.Errorf("got:\n%s\nwant:\n%s", out, want)
		}
	})

	t.Run("a cluster with certificate files", func(t *testing.T) {
		use := secure[7] + strings.Join(blocksOf(t, "docs/security.md", "sh"), "")
		script := onThreeMachines(t, secure[5], secure[6], use)
		if out := runReadme(t, dir, script); bytes.Count(out, []byte("required")) != 3 || !bytes.Contains(out, []byte("\nyes\n")) {
			t.Errorf("want 'required' 3 times, and the line 'yes', in the output:\n%s", out)
		}
	})

	t.Run("a growing cluster", func(t *testing.T) {
		script := strings.Join(members, "echo and then\n")
		script = strings.ReplaceAll(script, " --await-join &\n", " --await-join 2>>log &\n")
		script = strings.ReplaceAll(script, " m0 &\n", " m0 2>>log &\nawait 1 ready\n")
		out := runReadme(t, dir, script)
		parts := strings.Split(string(out), "and then\n")
		if len(parts) != 3 {
			t.Fatalf("got %d parts, want 3:\n%s", len(parts), out)
		}
		if strings.Count(parts[1], " voter") != 3 || strings.Count(parts[2], " voter") != 3 {
			t.Errorf("want 3 voters in both the second and the third part:\n%s", out)
		}
		if !strings.HasPrefix(parts[2], "Ada") {
			t.Errorf("want 'Ada' at the start of the third part:\n%s", out)
		}
	})

	t.Run("a mirror", func(t *testing.T) {
		script := `skiff serve 127.0.0.1:9490 --dir old 2>>log &
skiff serve 127.0.0.1:9491 --dir new 2>>log &
await 2 ready
skiff put k v --node 127.0.0.1:9490
` + strings.Join(blocksOf(t, "docs/mirror.md", "sh"), "") + "skiff get k --node 127.0.0.1:9491\n"
		script = strings.NewReplacer("10.0.0.1:9490", "127.0.0.1:9490", "10.1.0.1:9490", "127.0.0.1:9491").Replace(script)
		if out := runReadme(t, dir, script); !strings.HasSuffix(strings.TrimSpace(string(out)), "\nw") {
			t.Errorf("want 'w' as the last line of the output:\n%s", out)
		}
	})

	t.Run("a link", func(t *testing.T) {
		script := `skiff serve 127.0.0.1:9490 --dir old 2>>log &
skiff serve 127.0.0.1:9491 --dir new 2>>log &
await 2 ready
skiff put k v --node 127.0.0.1:9490
` + strings.Join(slices.Delete(blocksOf(t, "docs/link.md", "sh"), 2, 4), "") + "skiff get k --node 127.0.0.1:9491\n"
		script = strings.NewReplacer("10.0.0.1:9490", "127.0.0.1:9490", "10.1.0.1:9490", "127.0.0.1:9491").Replace(script)
		if out := runReadme(t, dir, script); !strings.HasSuffix(strings.TrimSpace(string(out)), "\nv") {
			t.Errorf("want 'v' as the last line of the output:\n%s", out)
		}
	})

	t.Run("a link with TLS", func(t *testing.T) {
		secure := blocksOf(t, "docs/link.md", "sh")[2:4] // the partner's side, and the local side
		script := `use() {
  export SKIFF_NODES=$1 SKIFF_TLS_CA=$2/ca.pem SKIFF_TLS_CERT=$2/127.0.0.1.pem SKIFF_TLS_KEY=$2/127.0.0.1-key.pem
}
for dir in certs own; do skiff cert ca --dir $dir; skiff cert node 127.0.0.1 --dir $dir; done
use 127.0.0.1:9491 certs
skiff serve 127.0.0.1:9491 --dir paris 2>>log &
await 1 ready
` + secure[0] + `use 127.0.0.1:9490 own
skiff serve 127.0.0.1:9490 --dir ship 2>>log &
await 1 ready
skiff put stock/k v
` + secure[1] + `skiff link sync paris
use 127.0.0.1:9491 certs
skiff get stock/k
`
		script = strings.NewReplacer("10.1.0.1:9490", "127.0.0.1:9491", "/etc/skiff/paris", "$PWD/certs").Replace(script)
		if out := runReadme(t, dir, script); !strings.HasSuffix(strings.TrimSpace(string(out)), "\nv") {
			t.Errorf("want 'v' as the last line of the output:\n%s", out)
		}
	})

	t.Run("a cluster in zones", func(t *testing.T) {
		script := strings.Join(slices.Concat(blocksOf(t, "docs/placement.md", "sh"), blocksOf(t, "docs/data.md", "sh")), "await 4 ready\n")
		script = strings.Replace(script, "await 4 ready\nuntil", "until", 1)
		script = strings.NewReplacer(
			" &\n", " 2>>log &\n",
			"--survive zone", "--survive zone --replace-after 1s",
			"await 4 ready\nskiff put", "skiff put",
		).Replace(script)
		out := string(runReadme(t, dir, script))
		if strings.Count(out, " voter ") != 3 || strings.Count(out, " standby ") != 1 {
			t.Errorf("want 3 voters and 1 standby in the output:\n%s", out)
		}
	})

	t.Run("groups", func(t *testing.T) {
		script := strings.Join(blocksOf(t, "docs/groups.md", "sh"), "") + "skiff scan --node 127.0.0.1:9163/orders\n"
		script = strings.NewReplacer(" &\n", " 2>>log &\nawait 2 ready\n", ":9163", ":9490", ":9164", ":9491").Replace(script)
		if out := runReadme(t, dir, script); string(out) != "order/1\tuser/1\n" {
			t.Errorf("want only the key order/1 with the value user/1 in the output:\n%s", out)
		}
	})

	t.Run("HTTP", func(t *testing.T) {
		script := strings.Join(blocksOf(t, "docs/http.md", "sh"),
			"curl -s --retry 20 --retry-all-errors -o /dev/null 127.0.0.1:8080/kv?prefix=none\n") + "curl -s $api/kv\n"
		want := `Ada{"key":"user/1","value":"Ada"}` + "\n" + `{"key":"user/1","value":"Ada Lovelace"}` + "\n"
		if _, err := exec.LookPath("python3"); err == nil {
			client, err := os.ReadFile("examples/http/client.py")
			require.NoError(t, err)
			script += "python3 - <<'END'\n" + string(client) + "END\n"
			want += "2\n"
		}
		script = strings.NewReplacer(" &\n", " 2>>log &\nawait 1 ready\n", "127.0.0.1:8080", "127.0.0.1:9491").Replace(script)
		out := regexp.MustCompile(`\{"applied":true,"version":\d+\}\n`).ReplaceAll(runReadme(t, dir, script), nil)
		if string(out) != want {
			t.Errorf("got:\n%s\nwant:\n%s", out, want)
		}
	})

	t.Run("leases", func(t *testing.T) {
		script := "skiff serve 127.0.0.1:9490 --dir data 2>>log &\nawait 1 ready\nexport SKIFF_NODES=127.0.0.1:9490\n" +
			strings.Join(blocksOf(t, "docs/leases.md", "sh"), "")
		if out := runReadme(t, dir, script); string(out) != "one machine does this each night\n" {
			t.Errorf("want only the line 'one machine does this each night' in the output:\n%s", out)
		}
	})

	t.Run("an outbox", func(t *testing.T) {
		script := "skiff serve 127.0.0.1:9490 --dir data 2>>log &\nawait 1 ready\nexport SKIFF_NODES=127.0.0.1:9490\n" +
			strings.Join(blocksOf(t, "docs/outbox.md", "sh"), "") + "until skiff scan | grep '22}'; do :; done\n"
		script = strings.NewReplacer(" &\ncurl", " 2>>log &\nawait 1 http\ncurl", "127.0.0.1:9480", "127.0.0.1:9491").Replace(script)
		if out := runReadme(t, dir, script); bytes.Count(out, []byte("measured/attic/2")) != 2 ||
			!bytes.Contains(out, []byte(`"trouble":""`)) {
			t.Errorf("want 'measured/attic/2' twice, and an empty trouble field, in the output:\n%s", out)
		}
	})

	t.Run("a program with goleveldb", func(t *testing.T) {
		run := blocksOf(t, "docs/leveldb.md", "sh")
		script := "trap 'nodes=$(jobs -p); kill $nodes; wait $nodes || true' EXIT # a signal ends those that wait\n" +
			run[0] + `until for page in 127.0.0.1:9503 127.0.0.1:9504 127.0.0.1:9505; do
  (exec 4<>/dev/tcp/${page/:/\/}) && break
done 2>/dev/null; do sleep 0.1; done
skiff put k v --node 10.0.0.1:9163/notes
` + run[1]
		for i := range 3 {
			machine := fmt.Sprintf("10.0.0.%d", i+1)
			script = strings.ReplaceAll(script, machine+":8080", fmt.Sprintf("127.0.0.1:950%d", i+3))
			script = strings.ReplaceAll(strings.ReplaceAll(script, machine+":9163", machine), machine, fmt.Sprintf("127.0.0.1:949%d", i))
		}
		if out := runReadme(t, dir, script); !strings.HasSuffix(string(out), "k\tv\n") {
			t.Errorf("want the key k with the value v at the end of the output:\n%s", out)
		}
	})

	t.Run("nodes that find each other", func(t *testing.T) {
		script := blocksOf(t, "docs/discovery.md", "sh")[0] + "skiff peers --node file:nodes.txt\n"
		script = strings.NewReplacer(" &\n", " 2>>log &\n", "skiff put", "await 3 ready\nskiff put").Replace(script)
		if out := runReadme(t, dir, script); strings.Count(string(out), " voter ") != 3 {
			t.Errorf("want 3 voters in the output:\n%s", out)
		}
	})

	t.Run("a goleveldb", func(t *testing.T) {
		moves := blocksOf(t, "docs/leveldb.md", "sh")[2:] // into a cluster, and back
		script := `skiff serve 127.0.0.1:9490 --dir node 2>>log &
await 1 ready
skiff put user/1 Ada --node 127.0.0.1:9490
` + moves[1] + "mv back db\nskiff del user/1 --node 127.0.0.1:9490\n" + moves[0] + "skiff get user/1 --node 127.0.0.1:9490\n"
		if out := runReadme(t, dir, strings.ReplaceAll(script,
			"10.0.0.1:9490", "127.0.0.1:9490")); strings.TrimSpace(string(out)) != "Ada" {
			t.Errorf("got the output %q, want 'Ada'", out)
		}
	})

	t.Run("a backup", func(t *testing.T) {
		script := `skiff serve 127.0.0.1:9490 --dir old 2>>log &
await 1 ready
skiff put user/1 Ada --node 127.0.0.1:9490
` + backup[0] + `export SKIFF_NODES=127.0.0.1:9490
skiff del user/1
` + backup[1] + backup[2] + backup[3] + `skiff put user/1 wrong
mistake=$(skiff undo cluster.skiff | awk 'END { print $1 }')
` + backup[4] + backup[5] + "echo yes | {\n" + backup[6] + "}\n" + backup[7] + "skiff get user/1\n"
		script = strings.NewReplacer("5120", "$mistake", "5127", "$mistake").Replace(script)
		script = strings.NewReplacer(
			"restored &\n", "restored 2>>log &\nawait 1 ready\n",
			"10.0.0.1:9490", "127.0.0.1:9490",
		).Replace(script)
		if out := runReadme(t, dir, script); !strings.HasSuffix(strings.TrimSpace(string(out)), "\nAda") {
			t.Errorf("want 'Ada' as the last line of the output:\n%s", out)
		}
	})
}

// A reader's shell has no set -e. So each of these steps is joined to the step that it depends on,
// or is in a later block.
func TestHarmfulStepsDependOnEarlierOnes(t *testing.T) {
	enterRepository(t)
	for _, tc := range []struct {
		page, first, harmful string
		ownBlock             bool // the reader must check the first step's result
	}{
		{page: "backup", first: "skiff restore", harmful: "--dir restored &\n", ownBlock: true},
		{page: "backup", first: "--dry-run", harmful: "--to 5127\n", ownBlock: true},
		{page: "backup", first: "skiff scan", harmful: "skiff load users"},
		{page: "backup", first: "skiff dump", harmful: "--new-versions"},
		{page: "backup", first: "etcdctl get", harmful: "skiff load etcd"},
		{page: "deployment", first: "systemctl stop", harmful: "mv /var"},
		{page: "deployment", first: "skiff recover", harmful: "systemctl start skiff\n"},
		{page: "deployment", first: "skiff restore", harmful: "systemctl start skiff\n"},
		{page: "kubernetes", first: "skiff secret >>", harmful: "tail -n 1 cluster.secret", ownBlock: true},
		{page: "leveldb", first: "--once", harmful: "mirror promote"},
		{page: "link", first: "link plan", harmful: "link add", ownBlock: true},
		{page: "membership", first: "skiff join", harmful: "skiff leave"},
		{page: "mirror", first: "--once", harmful: "mirror promote"},
		{page: "security", first: "grant app", harmful: "--administer"},
	} {
		page := "docs/" + tc.page + ".md"
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		if !strings.Contains(string(text), tc.first) || !strings.Contains(string(text), tc.harmful) {
			t.Errorf("%s lacks %q or %q", page, tc.first, tc.harmful)
		}

		for _, block := range append(blocksOf(t, page, "sh"), blocksOf(t, page, "text")...) {
			_, rest, _ := strings.Cut(block, tc.first)
			between, _, hasBoth := strings.Cut(rest, tc.harmful)
			joined := strings.Contains(between, "&&") && strings.Count(between, "\n") == strings.Count(between, "&&\n")
			if hasBoth && (tc.ownBlock || !joined) {
				t.Errorf("%s: %q runs whatever the result of %q is:\n%s", page, tc.harmful, tc.first, block)
			}
		}
	}
}

// TestLinks checks that each Markdown link to another page or a heading has a target.
func TestLinks(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	anchors := func(page string) string {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		var list strings.Builder
		for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllSubmatch(text, -1) {
			anchor := regexp.MustCompile(`[^a-z0-9 -]`).ReplaceAllString(strings.ToLower(string(m[1])), "")
			fmt.Fprintf(&list, "#%s\n", strings.ReplaceAll(anchor, " ", "-"))
		}
		// A renamed heading keeps its released anchor this way.
		for _, m := range regexp.MustCompile(`<a id="([a-z0-9-]+)"></a>`).FindAllSubmatch(text, -1) {
			fmt.Fprintf(&list, "#%s\n", m[1])
		}
		return list.String()
	}

	for _, page := range append(pages(t), "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md", "examples/README.md", "internal/README.md") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, link := range linksOf(string(text)) {
			if strings.Contains(link, "://") {
				continue
			}
			path, anchor, _ := strings.Cut(link, "#")
			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}

			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %v", page, err)
			} else if anchor != "" && !strings.Contains(anchors(target), "#"+anchor+"\n") {
				t.Errorf("%s: %s has no heading #%s", page, target, anchor)
			}
		}
	}
}

// The two index pages link each page of the manual, and each example.
func TestIndexesAreComplete(t *testing.T) {
	enterRepository(t)
	examples, err := filepath.Glob("examples/*")
	require.NoError(t, err)
	for index, paths := range map[string][]string{"docs/README.md": pages(t), "examples/README.md": examples} {
		text, err := os.ReadFile(index)
		require.NoError(t, err)
		links := linksOf(string(text))
		for _, path := range paths {
			link, err := filepath.Rel(filepath.Dir(index), path)
			require.NoError(t, err)
			if link != "README.md" && !slices.Contains(links, filepath.ToSlash(link)) {
				t.Errorf("%s does not link %s", index, path)
			}
		}
	}
}

// markdownCode matches a fenced code block or an inline code span.
var markdownCode = regexp.MustCompile("(?sm)^ *```.*?^ *```|`[^`]+`")

// linksOf returns the targets of the inline links in a Markdown text. It ignores code, where a call
// of a generic function such as F[T](x) looks like a link.
func linksOf(text string) (targets []string) {
	for _, m := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(markdownCode.ReplaceAllString(text, ""), -1) {
		targets = append(targets, m[1])
	}
	return targets
}

func TestLinksInCodeAreIgnored(t *testing.T) {
	text := "[a](a.md) `F[T](x)` [`b`](b.md#c)\n```go\nF[T](`\n```\n[d](d.md)\n  ```go\n  F[T](y)\n  ```\n[e](e.md)\n"
	if got, want := linksOf(text), []string{"a.md", "b.md#c", "d.md", "e.md"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// runReadme runs a script with its own ports and directory, and returns its standard output.
// Standard error is logged only if the test fails, because running nodes can write to it at any
// time.
func runReadme(t *testing.T, bin, script string) []byte {
	t.Helper()
	script = shellScript + strings.ReplaceAll(script, " &&\n", "\n") // set -e ignores a failure before &&
	for i, a := range clustertest.FreeAddresses(t, 6) {
		script = strings.ReplaceAll(script, fmt.Sprintf("127.0.0.1:949%d", i), hostPort(a))
		script = strings.ReplaceAll(script, fmt.Sprintf("127.0.0.1:950%d", i), hostPort(a))
	}

	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("standard error:\n%s", stderr.Bytes())
		}
	})

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, script, out)
	}
	return out
}

// onThreeMachines returns a script that runs prepare, then the command serve of db-1.example for
// three machines, and then use.
func onThreeMachines(t *testing.T, prepare, serve, use string) string {
	if runtime.GOOS != "linux" {
		t.Skip("the three machines are 127.0.0.1 to 127.0.0.3")
	}

	script := prepare
	for i := 1; i <= 3; i++ {
		script += strings.NewReplacer(
			"serve db-1", fmt.Sprint("serve db-", i),
			"certs/db-1", fmt.Sprint("certs/db-", i),
			"--dir data", fmt.Sprint("--dir data", i),
			" &\n", " 2>>log &\n",
		).Replace(serve)
	}
	script += "await 3 ready\n" + use

	for i, a := range clustertest.FreeAddresses(t, 3) {
		name, host := fmt.Sprintf("db-%d.example", i+1), fmt.Sprintf("127.0.0.%d", i+1)
		script = strings.ReplaceAll(script, name+":9490", strings.Replace(hostPort(a), "127.0.0.1", host, 1))
		script = strings.ReplaceAll(script, name, host)
	}
	return script
}
