package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/tailscale/hujson"

	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Config is the content of a config file.
type Config struct {
	Nodes       []string `json:"nodes"`
	Timeout     string   `json:"timeout"`
	Consistency string   `json:"consistency"`
	Output      string   `json:"output"`

	SecretFile    string `json:"secret_file"`
	Insecure      bool   `json:"insecure"`
	TLSCA         string `json:"tls_ca"`
	TLSCert       string `json:"tls_cert"`
	TLSKey        string `json:"tls_key"`
	TLSMemberName string `json:"tls_member_name"`
	TLSAllowPlain bool   `json:"tls_allow_plain"`

	TrustedGroups []string `json:"trusted_groups"`
}

// ReadConfig parses the config file at path. An empty path yields an empty Config.
func ReadConfig(path string) (Config, error) {
	var c Config
	if path == "" {
		return c, nil
	}

	data, err := readText(path)
	if err != nil {
		return c, Usagef("config: %w", err)
	}

	if err := c.decode(data); err != nil {
		return Config{}, Usagef("config %s: %w; %s", path, err, configAdvice)
	}
	return c, nil
}

const configAdvice = `want one JSON object, as in {"nodes": ["127.0.0.1:9490"], "timeout": "5s"}; ` +
	"'skiff help settings' lists the names"

// decode parses a JSON object, which may have comments and trailing commas.
func (c *Config) decode(text []byte) error {
	if !utf8.Valid(text) { // encoding/json would replace such bytes in a file name
		return errors.New("not valid UTF-8")
	}

	parsed, err := hujson.Parse(append(text, '\n')) // a comment in the last line needs its newline
	if err != nil {
		return err
	}
	object, isObject := parsed.Value.(*hujson.Object)
	if !isObject {
		return errors.New("not an object")
	}
	if err := checkUniqueNames(object); err != nil {
		return err
	}
	parsed.Standardize()

	d := json.NewDecoder(bytes.NewReader(parsed.Pack()))
	d.DisallowUnknownFields()
	err = d.Decode(c)
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%q has a JSON %s in place of a %s", mismatch.Field, mismatch.Value, mismatch.Type)
	}
	return err
}

// checkUniqueNames returns an error if an object has a name twice. encoding/json would drop the
// first value, and it matches names in any case.
func checkUniqueNames(object *hujson.Object) error {
	seen := map[string]bool{}
	for _, member := range object.Members {
		name := strings.ToLower(member.Name.Value.(hujson.Literal).String()) // a name is always a string
		if seen[name] {
			return fmt.Errorf("%q is there twice", name)
		}
		seen[name] = true
	}
	return nil
}

// ApplySettings sets the flags that are not on the command line from their environment variables
// or, failing that, from the config file.
func ApplySettings(cmd *cobra.Command, getenv func(string) string) error {
	path := cmd.Flag("config").Value.String()
	if path == "" {
		path = getenv("SKIFF_CONFIG")
	}
	file, err := ReadConfig(path)
	if err != nil && !isMetaCommand(cmd) {
		return err
	}

	nodes := strings.Join(file.Nodes, ",")
	_ = cmd.Flags().SetAnnotation("config", configNodesAnnotation, address.Split(nodes)) // the flag exists

	var overriding []string
	for _, s := range []struct{ flag, variable, inFile string }{
		{"node", "SKIFF_NODES", nodes},
		{"timeout", "SKIFF_TIMEOUT", file.Timeout},
		{"consistency", "SKIFF_CONSISTENCY", file.Consistency},
		{"output", "SKIFF_OUTPUT", file.Output},
		{"secret-file", "SKIFF_SECRET_FILE", file.SecretFile},
		{"insecure", "SKIFF_INSECURE", strconv.FormatBool(file.Insecure)},
		{"tls-ca", "SKIFF_TLS_CA", file.TLSCA},
		{"tls-cert", "SKIFF_TLS_CERT", file.TLSCert},
		{"tls-key", "SKIFF_TLS_KEY", file.TLSKey},
		{"tls-member-name", "SKIFF_TLS_MEMBER_NAME", file.TLSMemberName},
		{"tls-allow-plain", "SKIFF_TLS_ALLOW_PLAIN", strconv.FormatBool(file.TLSAllowPlain)},
		{"trusted-group", "SKIFF_TRUSTED_GROUPS", strings.Join(file.TrustedGroups, ",")},
	} {
		f := cmd.Flag(s.flag)
		if f == nil || f.Changed {
			continue
		}

		value, source := getenv(s.variable), s.variable
		if value == "" {
			value, source = s.inFile, "config "+path
		} else if isInFile := s.inFile != "" && s.inFile != "false"; isInFile && value != s.inFile && s.flag != "node" {
			overriding = append(overriding, s.variable+"="+value)
		}
		if value == "" {
			continue
		}

		if err := f.Value.Set(value); err != nil {
			return Usagef("%s: %s %q: %w", source, s.flag, value, err)
		}
		_ = cmd.Flags().SetAnnotation(s.flag, sourceAnnotation, []string{source}) // the flag exists
	}

	if err := checkSameNodes(cmd, getenv("SKIFF_NODES")); err != nil {
		return err
	}
	if len(overriding) > 0 && cmd.Flag("config").Changed {
		warnOfSetting(cmd.ErrOrStderr(), cmd, "the environment overrides %s: %s", path, strings.Join(overriding, " "))
	}
	return nil
}

// sourceAnnotation marks a flag that [ApplySettings] has set.
const sourceAnnotation = "skiff-source"

// IsExplicit reports whether a flag was set on the command line, in the environment or in the config
// file.
func IsExplicit(cmd *cobra.Command, flag string) bool {
	f := cmd.Flag(flag)
	return f.Changed || f.Annotations[sourceAnnotation] != nil
}

// isMetaCommand reports whether cmd is a help, version or completion command. These must work even
// if the config file is invalid.
func isMetaCommand(cmd *cobra.Command) bool {
	for ; cmd.HasParent(); cmd = cmd.Parent() {
		if !cmd.Parent().HasParent() {
			return slices.Contains([]string{
				"help", "version", "completion", cobra.ShellCompRequestCmd, cobra.ShellCompNoDescRequestCmd,
			}, cmd.Name())
		}
	}
	return false
}
