// Package cli contains the code that all skiff commands share: the environment, flags and settings,
// the client, input and output formats, and errors with their exit codes.
package cli
