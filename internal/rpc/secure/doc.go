// Package secure provides TLS and mTLS for connections, and authenticates the peer.
//
// Nodes and clients have certificates from the same CAs. Members are distinguished from clients by
// the rule that a TLS client applies to a server: a process is a member if its certificate is valid
// for server authentication, and for the host in the member's address (or for [Config.MemberName]).
// A node must also pass this check on its outbound connections.
//
// A secret stands for a CA, which each holder derives from it. A holder issues its own certificates,
// and is a member at any address. An access token carries the fingerprint of that CA, so a client
// can verify a node with nothing else.
//
// A plaintext connection starts with the preface of package wire, and a TLS connection starts with
// a handshake record, so one port can serve both. Each side detects a mismatch, and reports it in
// its error.
package secure
