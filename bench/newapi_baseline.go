//go:build baseline

package main

import "github.com/skiffdb/skiff"

func runBulk(*skiff.DB, *rowSource) error { return errUnsupported }

func countTransfers(*skiff.Node) *transferCounter { return new(transferCounter) }

func openSkiffWithSmallBlocks(string, *cluster) error { return errUnsupported }

func openTunedGoleveldb(string, *cluster) error { return errUnsupported }
