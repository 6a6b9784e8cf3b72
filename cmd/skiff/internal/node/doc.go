// Package node implements the commands that run a node, and the commands for data directories,
// backups and certificates.
package node
