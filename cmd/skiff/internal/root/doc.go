// Package root assembles the command tree, and runs command lines. It also contains the help, the
// shell, and the demo.
package root
