// Package data implements the commands that read and write keys.
package data
