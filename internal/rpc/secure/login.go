package secure

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// login is a client's access token for one connection. The token is sent only on a connection that
// was verified with the same login, because the next token may belong to another cluster.
type login struct {
	token   string
	pin     string // the fingerprint of the only trusted CA, or ""
	failure error  // why the token's file was not used
}

// tokenSource has a client's access token.
type tokenSource struct {
	file   string                 // is read for each connection; "" if the token cannot change
	latest atomic.Pointer[string] // the latest usable token
}

// NewWithToken returns the Layer of a client with an access token. file is where the token came
// from, or "". c may name no files if the token carries a fingerprint.
func NewWithToken(c Config, token, file string) (*Layer, error) {
	l := &Layer{config: c, creds: &credentials{}}
	if c.hasFiles() || !HasFingerprint(token) {
		var err error
		if l, err = New(c); err != nil {
			return nil, err
		}
	}

	l.tokens = &tokenSource{}
	l.tokens.latest.Store(&token)
	if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() { // a pipe has its content only once
		l.tokens.file = textfile.Absolute(file)
	}
	return l, nil
}

// hasFiles reports whether c names any file that can verify a node.
func (c Config) hasFiles() bool { return c.CAFile != "" || c.SecretFile != "" }

// login returns the current access token, if l has one. While its file is being replaced, or has no
// usable token, that is the previous one.
//
// A token's fingerprint beats a secret, which may be another cluster's, as from the environment. It
// never beats a CA file, which is the user's choice for this cluster.
func (l *Layer) login() (current login) {
	if l.tokens == nil {
		return login{}
	}
	if l.tokens.file != "" {
		current.failure = l.reloadToken()
	}

	current.token = *l.tokens.latest.Load()
	if l.config.CAFile == "" {
		current.pin = fingerprintOf(current.token)
	}
	return current
}

func (l *Layer) reloadToken() error {
	token, err := ReadToken(l.tokens.file)
	if err != nil {
		return err
	}

	switch {
	case HasFingerprint(token):
	case !bareTokenFormat.MatchString(token): // a placeholder, or the error of the command that writes the file
		return fmt.Errorf("%s has no access token", l.tokens.file)
	case !l.config.hasFiles():
		return fmt.Errorf("the token in %s needs CAFile (--tls-ca)", l.tokens.file)
	}

	l.tokens.latest.Store(&token)
	return nil
}

// ReadToken returns the access token in a file. Its errors never quote the file's content.
func ReadToken(name string) (string, error) {
	if err := checkFileNames(name); err != nil {
		return "", err
	}
	content, err := textfile.ReadRaw(name)
	if err != nil {
		return "", err
	}

	// A token is ASCII, so these are all that UTF-16 adds. Windows PowerShell redirects in UTF-16.
	for _, encoding := range []string{"\x00", "\xff\xfe", "\xfe\xff", textfile.ByteOrderMark} {
		content = bytes.ReplaceAll(content, []byte(encoding), nil)
	}

	token := strings.TrimSpace(string(content))
	err = CheckFormat(token)
	if token == "" {
		err = errors.New("is empty")
	}
	if err != nil {
		return "", fmt.Errorf("the token in %s %w", name, err)
	}
	return token, nil
}

// TokenOf returns the access token to send on a connection. It is "" unless [Layer.Client] has
// verified the node.
func TokenOf(c net.Conn) string {
	if secured, ok := c.(*conn); ok {
		return secured.token
	}
	return ""
}
