package secure

import "regexp"

// credential matches a secret, an access token of either kind, and a private key. It also matches a
// PEM file in base64, as in a Kubernetes Secret.
var credential = regexp.MustCompile(prefixedCredential.String() + `|[A-Z2-7]{52,}` +
	`|` + pemStartInBase64 + `[A-Za-z0-9+/=\r\n]*` +
	`|(?s:-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|$))`)

// Redact replaces the credentials in a message. Errors quote invalid settings, and any setting can
// get a credential by mistake.
func Redact(message string) string {
	return credential.ReplaceAllLiteralString(message, "[credential]")
}
