//go:build !unix

package datadir

import "io/fs"

// KeepOwner does nothing: new files inherit the permissions of their directory.
func KeepOwner(string) {}

// GiveTo does nothing.
func GiveTo(string, fs.FileInfo) {}

// InheritOwner does nothing.
func InheritOwner(string) {}
