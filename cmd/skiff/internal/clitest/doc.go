// Package clitest runs skiff command lines in tests, and starts the nodes and processes they need.
package clitest
