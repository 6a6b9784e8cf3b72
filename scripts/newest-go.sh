#!/usr/bin/env bash
# Prints the GOTOOLCHAIN of the newest Go release that Skiff is tested with; go.mod has the oldest.
# It downloads that toolchain, and fails with a "skipped:" line if it cannot.
set -euo pipefail
toolchain=go1.27.3
GOTOOLCHAIN=$toolchain go version >&2 || { echo "skipped: $toolchain cannot be downloaded" >&2; exit 1; }
echo $toolchain
