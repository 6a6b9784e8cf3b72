#!/usr/bin/env bash
# Copies the license texts and notices of all modules that the skiff command links into a
# directory, to be distributed with the binary:
#
#   scripts/licenses.sh DIRECTORY [PACKAGE...]     (default: ./cmd/skiff)
set -euo pipefail
[ $# -gt 0 ] || { echo "usage: $0 DIRECTORY [PACKAGE...]" >&2; exit 2; }
mkdir -p "$1"
target=$(cd "$1" && pwd)
shift
cd "$(dirname "$0")/.."

cp LICENSE NOTICE "$target"
cp "$(go env GOROOT)/LICENSE" "$target/LICENSE-go"
go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' "${@:-./cmd/skiff}" | sort -u |
  while read -r module dir; do
    # Code that a module has copied from elsewhere has its own license in a subdirectory.
    (cd "$dir" && find . -name testdata -prune -o -type f ! -name '*.go' \
      \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' -o -iname 'patents*' \) -print) |
      while read -r file; do
        mkdir -p "$target/$module/$(dirname "$file")"
        cp "$dir/$file" "$target/$module/$file"
      done
  done
chmod -R u+w "$target"
