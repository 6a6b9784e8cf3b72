#!/usr/bin/env bash
# Installs the named tools if they are missing, and prints a PATH that includes them:
#
#   PATH=$(scripts/install-tools.sh nft ip shellcheck)
#
# Debian packages need root. conda-forge packages need micromamba, and are installed in the user's
# cache directory. It is not an error if a tool cannot be installed: the checks that need the tool
# are skipped with a message.
#
# With --user as the first argument, it only names the missing Debian packages.
set -euo pipefail

prefix=${XDG_CACHE_HOME:-$HOME/.cache}/skiff-tools
PATH=$prefix/bin:$PATH
user_only=
[ "${1-}" != --user ] || { user_only=1; shift; }
[ $# -gt 0 ] || set -- nft ip

debian=() conda=()
for tool; do
  ! command -v "$tool" >/dev/null || continue
  case $tool in
    nft) debian+=(nftables) ;;
    ip) debian+=(iproute2) ;;
    mkfs.ext4) debian+=(e2fsprogs) ;;
    mkfs.xfs) debian+=(xfsprogs) ;;
    mkfs.btrfs) debian+=(btrfs-progs) ;;
    mksquashfs) debian+=(squashfs-tools) ;;
    mkfs.erofs) debian+=(erofs-utils) ;;
    qemu-system-x86_64) debian+=(qemu-system-x86) ;;
    shellcheck | buildah | openssl | chromium | cpio | strace) debian+=("$tool") ;;
    actionlint) conda+=(actionlint=1.7.12) ;;
    etcd | docker-compose) conda+=("$tool") ;;
    kube-apiserver | kubectl) conda+=(kubernetes-server=1.34 kubernetes-client=1.34) ;;
    *) echo "$0 does not know $tool" >&2; exit 2 ;;
  esac
done

if [ ${#debian[@]} -gt 0 ]; then
  if [ -z "$user_only" ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    { apt-get update && apt-get install -y --no-install-recommends "${debian[@]}"; } >/dev/null 2>&1 ||
      echo "cannot install ${debian[*]}" >&2
  else
    echo "missing system packages; on Debian: apt-get install ${debian[*]}" >&2
  fi
fi
if [ ${#conda[@]} -gt 0 ] && command -v micromamba >/dev/null; then
  action=create
  [ ! -d "$prefix/conda-meta" ] || action=install
  micromamba "$action" -y -p "$prefix" -c conda-forge "${conda[@]}" >/dev/null 2>&1 || echo "cannot install ${conda[*]}" >&2
fi
echo "$PATH"
