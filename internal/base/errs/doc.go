// Package errs defines the errors that several layers share, and the rules for wrapping them.
// Package skiff re-exports the sentinels, and documents them for users.
package errs
