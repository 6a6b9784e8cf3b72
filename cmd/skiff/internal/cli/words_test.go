package cli

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/base/shell"
)

func TestSplitWords(t *testing.T) {
	for _, test := range []struct{ line, want string }{ // with | between words
		{``, ``},
		{`  # a comment`, ``},
		{`put k v # a comment`, `put|k|v`},
		{`put a#b '#c'`, `put|a#b|#c`},
		{`put k "a b"`, `put|k|a b`},
		{`put k "C:\new\table"`, `put|k|C:\new\table`},
		{`put k 'C:\new\table'`, `put|k|C:\new\table`},
		{`put k C:\\new`, `put|k|C:\new`},
		{`put k a\ b`, `put|k|a b`},
		{`put k "\"\\\$"`, `put|k|"\$`},
		{`put k 'it'\''s' ""`, `put|k|it's|`},
		{`put k $HOME *`, `put|k|$HOME|*`},
		{`put k {"debug":true}`, `put|k|{"debug":true}`},
		{`put k {"a": "x  y", "b": [1, 2]}  # JSON`, `put|k|{"a": "x  y", "b": [1, 2]}`},
		{`put k [1, "a\\b"] x`, `put|k|[1, "a\\b"]|x`},
		{`put u http://x/?a=1&b=2 --ttl 1h`, `put|u|http://x/?a=1&b=2|--ttl|1h`},
		{`put k text/html;charset=utf-8 --ttl 1h`, `put|k|text/html;charset=utf-8|--ttl|1h`},
		{`put k a;b # a comment`, `put|k|a;b`},
		{`put '>' 5\; ";" a>b`, `put|>|5;|;|a>b`},
		{`put k "{\"a\": 1}"`, `put|k|{"a": 1}`},
		{`put a\^b \{\"a\":1\,\"b\":2\}`, `put|a^b|{"a":1,"b":2}`},
		{`put city/$'K\303\266ln' $'a\nb'c`, "put|city/Köln|a\nbc"},
		{`put $'' $'\a\b\e\E\f\r\t\v\\\'\"\?\377\x41\u00f6 "ö;'`, "put||\a\b\x1b\x1b\f\r\t\v\\'\"?\xffAö \"ö;"},
		{`put \$'a\n' "$'a\n'" '$''a\n' $"a" 5$`, `put|$a\n|$'a\n'|$a\n|$a|5$`},
		{`put k ["$'a\n'"]`, `put|k|["$'a\n'"]`},
	} {
		want := strings.Split(test.want, "|")
		if test.want == "" {
			want = nil
		}
		if got, err := SplitWords(test.line); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", test.line, got, err, want)
		}
	}

	for line, want := range map[string]string{
		`put k "v`:        "not closed",
		`put k 'v`:        `write a line break as $'\n'`,
		`put k $'v\'`:     "not closed",
		`put k v\`:        "backslash",
		`put k $'v\`:      "escape",
		`put k $'C:\dir'`: `\d is not a supported escape`,
		`put k $'\1'`:     "three octal digits",
	} {
		if got, err := SplitWords(line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, %v; want an error about %q", line, got, err, want)
		}
	}
}

// Any text is one word in each kind of quotes, and no line causes a panic.
func FuzzSplitWords(f *testing.F) {
	for _, text := range []string{"", `put $'K\303\266ln\'' a\,b`, `$'\`, "a\xff\r\n", `{"a": "$'"}`} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		_, _ = SplitWords(text)

		escaped := strings.ReplaceAll(strconv.Quote(text), "'", `\'`)
		for _, word := range []string{shell.Quote(text), "$'" + escaped[1:len(escaped)-1] + "'"} {
			if got, err := SplitWords("put " + word); !slices.Equal(got, []string{"put", text}) {
				t.Errorf("%s: got %q, %v; want the word %q", word, got, err, text)
			}
		}
	})
}

// A line that would be misread is refused, and the quoted form in the error is that word as meant.
func TestRefusedWords(t *testing.T) {
	for _, test := range []struct{ line, meant string }{
		{`del old; get config`, `old;`},
		{`del old ; get config`, `;`},
		{`del old ;get config`, `;get`},
		{`del old;get config`, `old;get`},
		{`del "old"; get config`, `old;`},
		{`del old && get config`, `&&`},
		{`del old&&get config`, `old&&get`},
		{`del old||get config`, `old||get`},
		{`del old|| get config`, `old||`},
		{`scan |grep x`, `|grep`},
		{`watch k &`, `&`},
		{`put n 5;`, `5;`},
		{`put n 5\\;`, `5\;`},
		{`dump >out`, `>out`},
		{`dump 2>&1`, `2>&1`},
		{`put k <in`, `<in`},
		{`put k C:\temp\new --ttl 1h`, `C:\temp\new`},
		{`put k {"a":1};`, `{"a":1};`},
		{`put k [1];`, `[1];`},
		{`put k {a "b"} --ttl 1h`, `{a "b"}`},
		{`put k {'a':1}`, `{'a':1}`},
	} {
		words, err := SplitWords(test.line)
		if err == nil {
			t.Errorf("%s: got %q, want an error", test.line, words)
			continue
		}

		_, quoted, _ := strings.Cut(err.Error(), " write ")
		if got, again := SplitWords(quoted); !slices.Equal(got, []string{test.meant}) {
			t.Errorf("%s: the advice in %q yields %q, %v; want %q", test.line, err, got, again, test.meant)
		}
	}
}
